package archiver

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/ringmod/ringmod/internal/modname"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/archive"
)

// What the archive says of lists and the like is remembered for a moment, that it has none too:
// a go command asks for all that a path may mean.
const (
	textFor   = 30 * time.Second
	textsKept = 4096
)

// texts are lists and @latest as they were read last.
type texts struct{ *lru.Cache[string, text] }

type text struct {
	data []byte // nil = there is none
	read time.Time
}

func newTexts() *texts {
	kept, _ := lru.New[string, text](textsKept)
	return &texts{kept}
}

// forget is for a module of which there is something new.
func (t *texts) forget(path string) {
	for _, kind := range []target.Kind{target.List, target.Latest} {
		if name, err := target.ForModule(path, kind); err == nil {
			t.Remove(name.String())
			t.Remove(strings.TrimSuffix(name.String(), "list")) // the listing of its files
		}
	}
}

// Text is ReadText without patience. It returns nil for any error.
func (k *Keeper) Text(ctx context.Context, t target.Target, since time.Time) []byte {
	data, _ := k.ReadText(ctx, t, since, false)
	return data
}

// ReadText returns a list, an @latest or another small file, as archived at since or later. Its
// errors are those of Open.
func (k *Keeper) ReadText(ctx context.Context, t target.Target, since time.Time, patient bool) ([]byte, error) {
	name, now := t.String(), time.Now()
	known, ok := k.texts.Get(name)
	if !ok || now.Sub(known.read) >= textFor || known.read.Before(since) {
		data, err := k.text(ctx, name, patient)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if known = (text{data, now}); t.Kind == target.List || t.Kind == target.Latest {
			k.texts.Add(name, known)
		}
	}
	if known.data == nil {
		return nil, fs.ErrNotExist
	}
	return known.data, nil
}

// Files returns the names of all files of a module's versions, as archived at since or later.
func (k *Keeper) Files(ctx context.Context, path string, since time.Time, patient bool) ([]string, error) {
	prefix, now := modname.Name{Path: path}.Escaped()+"/@v/", time.Now()
	known, ok := k.texts.Get(prefix)
	if !ok || now.Sub(known.read) >= textFor || known.read.Before(since) {
		data, err := read(ctx, k, prefix, patient, func(ctx context.Context) (names []byte, _ error) {
			for file, err := range k.store.List(ctx, prefix, "") {
				if err != nil {
					return nil, err
				}
				names = append(names, file.Name+"\n"...)
			}
			return names, nil
		}, nil)
		if err != nil {
			return nil, err
		}
		known = text{data, now}
		k.texts.Add(prefix, known)
	}
	return strings.Fields(string(known.data)), nil
}

func (k *Keeper) text(ctx context.Context, name string, patient bool) ([]byte, error) {
	return read(ctx, k, name, patient, func(ctx context.Context) ([]byte, error) { return archive.Read(ctx, k.store, name, maxText) }, nil)
}

// Wider returns the first bytes of a hash tile out of one that is wider, of those of a checksum
// database that the archive has; nil without any. Trees grow while tiles are archived.
func (k *Keeper) Wider(ctx context.Context, t target.Target, size int) []byte {
	folder, _, partial := strings.Cut(t.String(), ".p/")
	if !partial {
		return nil
	}
	data, _ := read(ctx, k, folder, false, func(ctx context.Context) ([]byte, error) {
		for file, err := range k.store.List(ctx, folder+".p/", "") {
			if err != nil {
				return nil, err
			}
			if file.Size >= int64(size) {
				return archive.Read(ctx, k.store, file.Name, maxText)
			}
		}
		return nil, fs.ErrNotExist
	}, nil)
	if len(data) < size {
		return nil
	}
	return data[:size:size]
}
