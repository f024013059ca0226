package edge

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	concurrency   = 64       // of zips, and of other writes
	maxWrites     = 1 << 14  // queued or running; further objects are not stored
	maxWriteBytes = 64 << 20 // of their content in memory
)

// write is an object that waits to be stored.
type write struct {
	state *diskState // from before the object was requested; nil if the disk was unusable
	name  string
	zip   target.Target // zero for other objects
	data  []byte        // nil for a zip that is read from the spool
	meta  cacheapi.Object
}

// needsProof reports whether w is a zip from a fill, which the gateway may have completed from upstream.
func (w *write) needsProof() bool { return w.zip.Kind == target.Zip && w.meta.H1 == "" }

func (w *write) isSpooled() bool { return w.zip.Kind == target.Zip && w.data == nil }

// writes has the latest write of each name. One worker at a time handles a name.
type writes struct {
	small, zips chan string

	mu     sync.Mutex
	byName map[string]*write
	bytes  int
}

func (q *writes) get(name string) *write {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.byName[name]
}

// finish removes w, or returns the write that has replaced it.
func (q *writes) finish(w *write) *write {
	q.mu.Lock()
	defer q.mu.Unlock()
	if next := q.byName[w.name]; next != w {
		return next
	}
	q.bytes -= len(w.data)
	delete(q.byName, w.name)
	return nil
}

func (q *writes) isEmpty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.byName) == 0
}

// queue schedules w without blocking.
func (c *Cache) queue(w *write) {
	if w.state == nil || w.meta.Unverified || w.state.disk.ReadOnly() != nil {
		return
	}
	q := &c.writes
	q.mu.Lock()
	defer q.mu.Unlock()
	switch old := q.byName[w.name]; {
	case q.bytes+len(w.data) > maxWriteBytes, len(q.byName) == maxWrites, old != nil && old.state == w.state && w.zip.Kind == target.Zip:
		return
	case old != nil:
		q.bytes -= len(old.data)
	case w.isSpooled():
		q.zips <- w.name
	default:
		q.small <- w.name
	}
	q.byName[w.name] = w
	q.bytes += len(w.data)
}

// Flush waits briefly for the queued writes. Call it after the last request.
func (c *Cache) Flush(ctx context.Context) {
	for start := time.Now(); ctx.Err() == nil && !c.writes.isEmpty() && time.Since(start) < retryDelay; {
		_ = work.Sleep(ctx, pollInterval)
	}
}

func (c *Cache) runWrites(ctx context.Context, names <-chan string) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case name := <-names:
			for w := c.writes.get(name); w != nil; w = c.writes.finish(w) {
				if err := c.commit(ctx, w); err != nil {
					c.cfg.Logger.DebugContext(ctx, "not stored in the disk cache", "key", name, "err", err)
				}
			}
		}
	}
}

func (c *Cache) commit(ctx context.Context, w *write) error {
	limit := w.state.disk.Usage().Limit / 2 // a larger file would evict most others
	if w.meta.Size > limit {
		return store.ErrFull
	}
	file, err := w.state.disk.Create(w.name)
	if err != nil {
		return fmt.Errorf("creating the file: %w", err)
	}
	defer file.Abort()
	body := io.NopCloser(bytes.NewReader(w.data))
	if w.isSpooled() {
		obj, err := c.cfg.Get(ctx, cacheapi.Request{Target: w.zip, Mode: cacheapi.OnlyIfCached, Spool: true})
		if err != nil {
			return fmt.Errorf("opening the spooled zip: %w", err)
		}
		body = obj.Body
	}
	defer body.Close() // the spool serves other clients until the commit

	if err := file.Reserve(max(w.meta.Size, int64(len(w.data)))); err != nil {
		return fmt.Errorf("reserving space: %w", err)
	}
	sum, meta := sha256.New(), &w.meta
	size, err := crcfile.Copy(io.MultiWriter(file, sum), io.LimitReader(body, limit+1))
	content := &cacheapi.Content{Size: size, SHA256: [sha256.Size]byte(sum.Sum(nil))}
	switch {
	case err != nil:
		return fmt.Errorf("copying the content: %w", err)
	case size > limit:
		return store.ErrFull
	case w.needsProof():
		if meta, err = c.confirm(ctx, w.zip, content); err != nil {
			return fmt.Errorf("confirming the content: %w", err)
		}
	case meta.SHA256 != [sha256.Size]byte{} && meta.SHA256 != content.SHA256:
		return cacheapi.ErrCorrupt
	}

	w.state.deleting.RLock()
	defer w.state.deleting.RUnlock()
	if w.state.missesPurge(w.name) {
		return store.ErrPurged
	}
	c.rechecked.Add(w.name, time.Now())
	if _, err := file.Commit(store.Proof{H1: meta.H1, Verified: meta.Verified}); err != nil {
		return fmt.Errorf("committing the file: %w", err)
	}
	c.completed.Remove(w.name) // its other files may have been evicted with an earlier copy
	c.queueCompletion(w.zip)
	return nil
}
