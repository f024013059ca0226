package archiver

import (
	"context"
	"path"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/archive"
)

// Listings are used for a moment: what is looked for comes in the order of its names.
const (
	listedFor  = 30 * time.Second
	listedKept = 16
)

// listings know which files the archive has, a request for each folder.
type listings struct {
	store archive.Store

	locks work.KeyLock // by directory, held while it is listed
	kept  *lru.Cache[string, listing]
}

type listing struct {
	sizes map[string]int64
	until time.Time
}

func newListings(s archive.Store) *listings {
	kept, _ := lru.New[string, listing](listedKept)
	return &listings{store: s, kept: kept}
}

// size returns the size of an archived file as of a recent listing, and whether it exists.
func (l *listings) size(ctx context.Context, name string) (size int64, ok bool, err error) {
	folder := path.Dir(name) + "/"
	unlock, err := l.locks.Lock(ctx, folder)
	if err != nil {
		return 0, false, err
	}
	defer unlock()
	if known, ok := l.kept.Get(folder); ok && time.Now().Before(known.until) {
		size, ok = known.sizes[name]
		return size, ok, nil
	}
	ctx, cancel := timed(ctx, 0)
	defer cancel()
	sizes := make(map[string]int64)
	for file, err := range l.store.List(ctx, folder, "") {
		if err != nil {
			return 0, false, err
		}
		sizes[file.Name] = file.Size
	}
	l.kept.Add(folder, listing{sizes, time.Now().Add(listedFor)})
	size, ok = sizes[name]
	return size, ok, nil
}
