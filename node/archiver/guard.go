package archiver

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"iter"
	"strings"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/archive"
)

// marker names a file whose presence shows that a directory archive is mounted. The file contains a
// random ID, or is empty if an operator created it.
const (
	marker    = ".ringmod-archive"
	maxMarker = 1 << 10
)

var (
	errUnmounted = errors.New("the archive directory has no " + marker + " file: mount the archive; " +
		"to use this directory as it is, create an empty file with that name in it")
	errEmpty    = errors.New("the read-only archive directory is empty: mount the archive")
	errReadOnly = errors.New("the archive is read-only (--archive-read-only)")
)

// guard wraps the Keeper's access to the archive. It records names in the catalog, enforces
// read-only mode, and fails while a directory archive is unmounted, because an empty mount point
// would report every file as absent and accept different content for it.
// A node with an empty data directory cannot tell an empty mount point from a new archive.
type guard struct {
	store     archive.Store
	catalog   *catalog
	contents  *Contents
	readOnly  bool
	mountable bool
	id        atomic.Pointer[string] // content of the marker file, which shows that a directory archive is mounted
}

// check returns an error if the archive is unmounted, or if write is set in read-only mode. It
// creates the marker file on the first write to a directory archive.
func (g *guard) check(ctx context.Context, write bool) error {
	if write && g.readOnly {
		return errReadOnly
	}
	if !g.mountable {
		return nil
	}
	data, err := archive.Read(ctx, g.store, marker, maxMarker)
	switch {
	case err == nil:
		g.id.Store(new(strings.TrimSpace(string(data))))
		g.catalog.add(factMarked)
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case g.catalog.contains(factMarked):
		return errUnmounted
	case g.readOnly:
		for _, err := range g.store.List(ctx, "", "") {
			return err
		}
		return errEmpty
	case !write:
		return nil
	}
	if _, err := g.store.Create(ctx, marker, archive.Bytes([]byte(rand.Text()+"\n"))); err != nil {
		return err
	}
	g.catalog.add(factMarked)
	return g.check(ctx, false)
}

// write calls g.check before and after the do function, because the mount may change at any time.
func (g *guard) write(ctx context.Context, do func() error) error {
	if err := g.check(ctx, true); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return g.check(ctx, false)
}

func (g *guard) Open(ctx context.Context, name string) (*archive.Object, error) {
	if err := g.check(ctx, false); err != nil {
		return nil, err
	}
	file, err := g.store.Open(ctx, name)
	if err == nil {
		g.catalog.addFile(name)
	} else if errors.Is(err, fs.ErrNotExist) {
		if err := g.check(ctx, false); err != nil {
			return nil, err
		}
	}
	return file, err
}

func (g *guard) Create(ctx context.Context, name string, content *io.SectionReader) (existing *archive.Info, err error) {
	err = g.write(ctx, func() (err error) {
		g.catalog.addFile(name)
		existing, err = g.store.Create(ctx, name, content)
		return err
	})
	if err == nil {
		g.contents.created(name, content, existing)
	}
	return existing, err
}

func (g *guard) Update(ctx context.Context, name string, change func([]byte) []byte) error {
	return g.write(ctx, func() error { return g.store.Update(ctx, name, change) })
}

func (g *guard) Remove(ctx context.Context, name string) error {
	return g.write(ctx, func() error { return g.store.Remove(ctx, name) })
}

func (g *guard) List(ctx context.Context, prefix, after string) iter.Seq2[archive.Info, error] {
	return func(yield func(archive.Info, error) bool) {
		if err := g.check(ctx, false); err != nil {
			yield(archive.Info{}, err)
			return
		}
		for file, err := range g.store.List(ctx, prefix, after) {
			if err == nil {
				g.catalog.addFile(file.Name)
			}
			if !yield(file, err) || err != nil {
				return
			}
		}
		if err := g.check(ctx, false); err != nil {
			yield(archive.Info{}, err)
		}
	}
}
