package archiver

import (
	"context"
	"path"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// The cache of directory listings can be small and short-lived, because Keeper.sweep queues files
// in name order, so the files of one directory are checked together.
const (
	listingTTL       = 30 * time.Second
	listingCacheSize = 16
)

// listings caches directory listings, so that checking a directory's files takes one request.
type listings struct {
	store archive.Store

	locks work.KeyLock // by directory; held while that directory is being listed
	cache lru.Cache[string, listing]
}

type listing struct {
	sizes   map[string]int64
	expires time.Time
}

func newListings(s archive.Store) *listings {
	return &listings{store: s, cache: lru.New[string, listing](listingCacheSize)}
}

// size returns the size of an archived file as of a recent listing, and whether it exists.
func (l *listings) size(ctx context.Context, name string) (size int64, ok bool, err error) {
	dir := path.Dir(name) + "/"
	unlock, err := l.locks.Lock(ctx, dir)
	if err != nil {
		return 0, false, err
	}
	defer unlock()
	if cached, ok := l.cache.Get(dir); ok && time.Now().Before(cached.expires) {
		size, ok = cached.sizes[name]
		return size, ok, nil
	}
	ctx, cancel := withTransferTimeout(ctx, 0)
	defer cancel()
	sizes := make(map[string]int64)
	for file, err := range l.store.List(ctx, dir, "") {
		if err != nil {
			return 0, false, err
		}
		sizes[file.Name] = file.Size
	}
	l.cache.Add(dir, listing{sizes, time.Now().Add(listingTTL)})
	size, ok = sizes[name]
	return size, ok, nil
}
