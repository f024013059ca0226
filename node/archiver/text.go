package archiver

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// Lists and @latest are cached briefly. So is their absence, because the go command tries every
// prefix of an import path as a module.
const (
	textTTL       = 30 * time.Second
	textCacheSize = 4096
)

// textCache holds recently read version lists, @latest files and listings of @v directories.
type textCache struct{ lru.Cache[string, textEntry] }

type textEntry struct {
	data   []byte // nil if the file is absent
	readAt time.Time
}

func newTextCache() *textCache {
	return &textCache{lru.New[string, textEntry](textCacheSize)}
}

// load returns the cached data for name if it is unexpired and was read no earlier than the given
// time. Otherwise it calls read and caches the result.
func (t *textCache) load(name string, since time.Time, read func() ([]byte, error)) ([]byte, error) {
	now := time.Now()
	if entry, ok := t.Get(name); ok && now.Sub(entry.readAt) < textTTL && !entry.readAt.Before(since) {
		return entry.data, nil
	}
	data, err := read()
	if err != nil {
		return nil, err
	}
	t.Add(name, textEntry{data, now})
	return data, nil
}

// forget drops the cached entries of a module that has changed.
func (t *textCache) forget(path string) {
	for _, kind := range []target.Kind{target.List, target.Latest} {
		if name, err := target.ForModule(path, kind); err == nil {
			t.Remove(name.String())
			t.Remove(strings.TrimSuffix(name.String(), "list")) // the cached listing of the module's @v directory
		}
	}
}

// Text is like ReadText with required set to false, but returns nil for any error.
func (k *Keeper) Text(ctx context.Context, t target.Target, since time.Time) []byte {
	data, _ := k.ReadText(ctx, t, since, false)
	return data
}

// ReadText returns a list, an @latest or another small file. It ignores cached results that were
// read before the given time. The required parameter and the errors are as for Open.
func (k *Keeper) ReadText(ctx context.Context, t target.Target, since time.Time, required bool) ([]byte, error) {
	if t.Kind != target.List && t.Kind != target.Latest {
		return k.readSmall(ctx, t.String(), required)
	}
	data, err := k.texts.load(t.String(), since, func() ([]byte, error) {
		data, err := k.readSmall(ctx, t.String(), required)
		if errors.Is(err, fs.ErrNotExist) { // cache the absence too
			return nil, nil
		}
		return data, err
	})
	if err == nil && data == nil {
		return nil, fs.ErrNotExist
	}
	return data, err
}

// Files returns the names of the archived files in a module's @v directory. The since and required
// parameters are as for ReadText.
func (k *Keeper) Files(ctx context.Context, path string, since time.Time, required bool) ([]string, error) {
	prefix := modname.Name{Path: path}.Escaped() + "/@v/"
	data, err := k.texts.load(prefix, since, func() ([]byte, error) {
		return read(ctx, k, prefix, required, func(ctx context.Context) (names []byte, _ error) {
			for file, err := range k.store.List(ctx, prefix, "") {
				if err != nil {
					return nil, err
				}
				names = append(names, file.Name+"\n"...)
			}
			return names, nil
		}, nil)
	})
	return strings.Fields(string(data)), err
}

func (k *Keeper) readSmall(ctx context.Context, name string, required bool) ([]byte, error) {
	return read(ctx, k, name, required, func(ctx context.Context) ([]byte, error) { return archive.Read(ctx, k.store, name, maxText) }, nil)
}

// Wider returns the partial checksum database tile t by truncating an archived partial tile of
// equal or greater width to size bytes. It returns nil if there is none. The tree keeps growing, so
// the archive may not have a tile of the exact width.
func (k *Keeper) Wider(ctx context.Context, t target.Target, size int) []byte {
	tile, _, partial := strings.Cut(t.String(), ".p/")
	if !partial {
		return nil
	}
	data, _ := read(ctx, k, tile, false, func(ctx context.Context) ([]byte, error) {
		for file, err := range k.store.List(ctx, tile+".p/", "") {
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
