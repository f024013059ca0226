package store

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/ringmod/ringmod/internal/sysfile"
)

// Bounds of the hot area: an eighth of the limit, and what is remembered of each.
const (
	hotShare = 8
	maxHot   = 4096 // objects
)

// HotArea keeps copies of objects that other nodes own, while many clients ask for them. They
// count against the limit of the Disk, take an eighth of it at most, and make room for
// each other and for anything else: what was used longest ago goes first. A new one
// has its place only where nothing else has to be evicted for it.
//
// They are files in <dir>/hot and nothing else: no entry, no sync, gone at the next
// start. Their bytes are checked as those of other objects are.
type HotArea struct {
	disk *Disk

	mu      sync.Mutex
	objects *simplelru.LRU[string, *hotObject]
	bytes   int64 // charged for them
}

type hotObject struct {
	record *record
	path   string
	id     identity
	at     time.Time // of the writing
}

func newHotArea(d *Disk) *HotArea {
	h := &HotArea{disk: d}
	h.objects, _ = simplelru.NewLRU(maxHot, func(_ string, o *hotObject) {
		h.bytes -= charge(o.record.Size)
		sysfile.Remove(o.path) //nolint:errcheck // else the next start does it
	})
	return h
}

// Hot returns the hot area of the disk.
func (d *Disk) Hot() *HotArea { return d.hot }

// Usage returns how many objects there are, and what they take.
func (h *HotArea) Usage() (objects, bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return int64(h.objects.Len()), h.bytes
}

// Open is Store.Open for this area.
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
		return &Object{Entry: o.record.Entry, File: &verifiedFile{file: f, want: o.record, buffers: &h.disk.buffers, corrupt: corrupt}}, nil
	}
	f.Close() //nolint:errcheck // only read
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

// check compares the file with its checksums, unless it is as it was. That is not remembered:
// nothing writes to these files, and they do not last for a day.
func (h *HotArea) check(ctx context.Context, f *os.File, o *hotObject) error {
	if id, err := stat(f); err != nil || id == o.id && time.Since(o.at) < checkTTL {
		return err
	}
	return h.disk.buffers.check(ctx, f, o.record, nil)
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

// shed drops what was used longest ago until that many bytes are free.
func (h *HotArea) shed(need int64) (freed int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.bytes
	for before-h.bytes < need && h.objects.Len() > 0 {
		h.objects.RemoveOldest()
	}
	return before - h.bytes
}

// makeRoom drops others until size more bytes fit, and reports whether they do.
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

// Create begins a copy. It is a Pending whose room is an eighth of the limit, and that
// waits for none. Commit makes it last until the next start.
func (h *HotArea) Create(name string) (Pending, error) {
	if err := checkName("create", name); err != nil {
		return nil, err
	}
	return h.disk.begin(&pending{hot: true, name: name}, "hot")
}

// commitHot makes a temporary file the hot copy of its name.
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
	if p.disk.purged(p.name) { // meanwhile
		h.objects.Remove(p.name)
	}
	return nil
}
