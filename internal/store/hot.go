package store

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// The hot area is limited to 1/hotShare of the disk limit and to maxHot objects.
const (
	hotShare = 8
	maxHot   = 4096
)

// HotArea holds temporary copies of frequently requested objects that other nodes own. The copies
// count against the Disk's limit and use at most an eighth of it. They are evicted before regular
// objects, least recently used first, and a new copy never causes a regular object to be evicted.
//
// The copies are plain files in <dir>/hot. They are not indexed or synced, and are deleted at the
// next startup. Reads are verified as for other objects.
type HotArea struct {
	disk *Disk

	mu      sync.Mutex
	objects lru.Unlocked[string, *hotObject]
	bytes   int64 // total size of objects, including overhead
}

type hotObject struct {
	record *record
	path   string
	id     identity
	at     time.Time // commit time
}

func newHotArea(d *Disk) *HotArea {
	h := &HotArea{disk: d}
	h.objects = lru.NewUnlocked(maxHot, func(_ string, o *hotObject) {
		h.bytes -= charge(o.record.Size)
		_ = d.discard(o.path) // leftovers are deleted at startup
	})
	return h
}

// Hot returns the part of the disk that stores hot copies.
func (d *Disk) Hot() *HotArea { return d.hot }

// Usage returns the number of hot copies and their size, including overhead.
func (h *HotArea) Usage() (objects, bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return int64(h.objects.Len()), h.bytes
}

// Open opens a hot copy, like Store.Open.
func (h *HotArea) Open(ctx context.Context, name string) (*Object, error) {
	h.mu.Lock()
	o, ok := h.objects.Get(name)
	h.mu.Unlock()
	if !ok || h.disk.purged(name) || h.disk.Dead() != nil {
		return nil, notExist(name)
	}
	f, err := sysfile.Open(o.path)
	if err != nil {
		h.drop(name, o)
		return nil, notExist(name)
	}
	corrupt := func(cause error) {
		h.disk.logger.WarnContext(ctx, "removed corrupt hot copy", "key", name, "err", cause)
		h.drop(name, o)
	}
	if err = h.check(ctx, f, o); err == nil {
		return &Object{Entry: o.record.Entry, File: &verifiedFile{crcfile.NewReader(f, o.record, corrupt), f}}, nil
	}
	f.Close() //nolint:errcheck // read-only file
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	corrupt(err)
	return nil, &CorruptError{Name: name, Err: err}
}

// drop removes o unless there is a newer copy of that name.
func (h *HotArea) drop(name string, o *hotObject) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if current, _ := h.objects.Peek(name); current == o {
		h.objects.Remove(name)
	}
}

// check verifies the whole file unless it is unchanged since its commit and younger than checkTTL.
// The result is not cached, because hot copies are not modified and rarely outlive checkTTL.
func (h *HotArea) check(ctx context.Context, f *os.File, o *hotObject) error {
	id, err := stat(f)
	if err != nil {
		return err
	}
	if id == o.id && time.Since(o.at) < checkTTL {
		return nil
	}
	return checkChunks(ctx, f, o.record, nil)
}

// Remove drops the copy of an object, if there is one.
func (h *HotArea) Remove(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.objects.Remove(name)
}

func (h *HotArea) purge(match func(name string) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.objects.Keys() {
		if match(name) {
			h.objects.Remove(name)
		}
	}
}

// shed removes the least recently used copies until it has freed the requested number of bytes or
// no copies are left.
func (h *HotArea) shed(need int64) (freed int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.bytes
	for before-h.bytes < need && h.objects.Len() > 0 {
		h.objects.RemoveOldest()
	}
	return before - h.bytes
}

// makeRoom removes copies until another size bytes fit in the hot area, and reports success.
func (h *HotArea) makeRoom(size int64) bool {
	limit := max(0, h.disk.budget.capacity()) / hotShare
	if size > limit {
		return false
	}
	_, bytes := h.Usage()
	h.shed(bytes + size - limit)
	_, bytes = h.Usage()
	return bytes+size <= limit
}

// Create starts writing a hot copy. If the copy does not fit, writes fail with ErrFull instead of
// waiting for eviction. A committed copy does not survive a restart.
func (h *HotArea) Create(name string) (Pending, error) {
	if err := checkName("create", name); err != nil {
		return nil, err
	}
	return h.disk.begin(&pending{hot: true, name: name}, "hot")
}

// commitHot registers the temporary file as the hot copy of p.name.
func (p *pending) commitHot(f *os.File, r *record) error {
	id, err := stat(f)
	if err == nil && id.size != r.Size {
		err = errSize
	}
	if err != nil {
		return err
	}
	p.path = f.Name()
	if err := p.rename(f); err != nil {
		return err
	}
	h := p.disk.hot
	h.mu.Lock()
	defer h.mu.Unlock()
	h.objects.Remove(p.name)
	h.objects.Add(p.name, &hotObject{record: r, path: p.path, id: id, at: time.Now()})
	h.bytes += charge(r.Size)
	if p.disk.purged(p.name) { // purged during the write
		h.objects.Remove(p.name)
	}
	return nil
}
