package archive

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// maxText limits the size of each .info or .mod file that is read to rebuild a list or @latest.
const maxText = 16 << 20

// AddVersion adds m to its module's list and @latest by rebuilding both from the archived files.
// The .info, .mod and .zip of m must already be archived; info is the content of the .info file.
func AddVersion(ctx context.Context, s Store, m module.Version, info []byte) error {
	return markImmutable(ctx, s, (&rebuild{store: s, path: m.Path, added: m.Version, info: info}).run(ctx))
}

// DropVersions rebuilds a module's list and @latest without the versions for which isGone returns
// true. isGone may be nil. The versions' own files are not removed.
func DropVersions(ctx context.Context, s Store, path string, isGone func(version string) bool) error {
	return markImmutable(ctx, s, (&rebuild{store: s, path: path, isGone: isGone}).run(ctx))
}

// rebuild is the state of one update of a module's list and @latest files.
type rebuild struct {
	store  Store
	path   string
	added  string // a version whose three files are all archived, or ""
	info   []byte // content of the added version's .info
	isGone func(version string) bool

	prefix string   // name prefix of the module's files
	listed []string // versions in the list file, assumed to have all three files
	err    error    // the first read error; once it is set, nothing is written
}

// run updates the version list, then @latest. It enumerates the module's files inside each Update
// callback, so that a writer that loses a race sees the winner's files when it retries.
func (r *rebuild) run(ctx context.Context) error {
	escaped, err := module.EscapePath(r.path)
	if err != nil {
		return err
	}
	r.prefix = escaped + "/@v/"
	var latest string
	err = r.store.Update(ctx, r.prefix+"list", func(old []byte) []byte {
		r.listed = strings.Fields(string(old))
		m := r.module(ctx)
		r.listed, latest = m.List(), m.Latest()
		if r.err != nil || old == nil && len(r.listed) == 0 && latest == "" {
			return old
		}
		return resolve.FormatList(r.listed) // write even an empty list, because the go command requests @latest only if the list exists
	})
	if err := cmp.Or(r.err, err); err != nil {
		return err
	}
	obsolete := false
	err = r.store.Update(ctx, escaped+"/@latest", func(old []byte) []byte {
		obsolete = false
		if target.VersionOf(old) == latest && (old == nil) == (latest == "") {
			return old
		}
		m := r.module(ctx)
		latest = m.Latest()
		info := m.Read(latest, resolve.Info)
		if obsolete = info == nil; obsolete || r.err != nil {
			return old
		}
		return info
	})
	if err := cmp.Or(r.err, err); err != nil || !obsolete {
		return err
	}
	return r.store.Remove(ctx, escaped+"/@latest")
}

// module lists the module's archived files and returns a resolver for them.
func (r *rebuild) module(ctx context.Context) *resolve.Module {
	files := resolve.Inventory{}
	for file, err := range r.store.List(ctx, r.prefix, "") {
		r.err = cmp.Or(r.err, err)
		files.Add(file.Name)
	}
	// Keep a version in the list until all its files are gone, so that a node can restore the
	// missing files.
	present := slices.DeleteFunc(slices.Clone(r.listed), func(version string) bool { return files[version] == 0 })
	files.Merge(resolve.CompleteInventory(append(present, r.added)...))
	return &resolve.Module{
		Path: r.path, Available: files, Offline: true, Excluded: r.isGone,
		Read: func(version string, file resolve.Files) []byte {
			t, err := file.Target(r.path, version)
			if err != nil || version == "" {
				return nil
			}
			if file == resolve.Info && version == r.added {
				return r.info
			}
			data, err := Read(ctx, r.store, t.String(), maxText)
			if !errors.Is(err, fs.ErrNotExist) {
				r.err = cmp.Or(r.err, err)
			}
			return data
		},
	}
}
