package local

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
)

const (
	writeBehindBytes   = 64 << 20
	writeBehindWorkers = 16 // concurrent commits, which share index transactions
	// A batch is committed once Put and Stir have not been called for writeBehindQuiet, or after
	// writeBehindDelay at the latest. The writes of a burst, such as a module graph and its zips,
	// then share transactions and do not delay the burst's responses.
	writeBehindQuiet = 500 * time.Millisecond
	writeBehindBatch = 4096 // number of objects at which a batch is committed immediately
	writeBehindDelay = 5 * time.Second

	unstoredBytes = 16 << 20 // maximum bytes of memory for objects whose commit failed
)

// KeepUnstored is how long an object that could not be written stays in memory, so that the node
// that takes over the fill can copy it.
const KeepUnstored = time.Minute

// WriteBehind stores small verified objects without making their readers wait for fsync. Until an
// object is committed, the Pending method returns it, so that it is not fetched twice. If the
// commit fails, the Refused method returns it for another minute, memory permitting. Objects lost
// in a crash are fetched again; with UseJournal, they survive the process being killed.
type WriteBehind struct {
	store store.Store
	log   *slog.Logger

	pendingBudget *semaphore.Weighted // limits the bytes of pending objects
	refusedBudget *semaphore.Weighted // limits the bytes in the refused map
	running       sync.WaitGroup

	stopBatching func()          // cancels the batching context
	batching     context.Context //nolint:containedctx // canceled by Wait to flush immediately
	stirs        atomic.Int64    // number of calls to Stir
	arrived      work.Signal     // signaled when an object is queued
	dropped      work.Signal     // signaled by Drop to end the batch early, so that the journal with the purged object is removed

	mu      sync.Mutex
	disk    Journaling // nil without a journal
	pending map[string]write
	refused map[string]write // objects whose commit failed
	queue   []write          // the batch being collected
	closed  bool             // set by Wait; no new flush may start afterwards
}

// Journaling is a disk that can journal pending writes. *store.Disk implements it.
type Journaling interface {
	Drafts() ([]store.Draft, *store.Journal)
	Journal() *store.Journal
}

type write struct {
	store.Draft

	ctx     context.Context //nolint:containedctx // the request's context, for logging
	dropped *atomic.Bool    // set by Drop
}

// weight returns o's size, capped at the whole budget so that an oversized object still fits.
func (o write) weight() int64 { return min(int64(len(o.Data)), writeBehindBytes) }

// NewWriteBehind returns a WriteBehind that commits to s. log may be nil.
func NewWriteBehind(s store.Store, log *slog.Logger) *WriteBehind {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	batching, stopBatching := context.WithCancel(context.Background())
	return &WriteBehind{
		store: s, log: log, pending: map[string]write{}, refused: map[string]write{}, stopBatching: stopBatching, batching: batching, arrived: work.NewSignal(), dropped: work.NewSignal(),
		pendingBudget: semaphore.NewWeighted(writeBehindBytes), refusedBudget: semaphore.NewWeighted(unstoredBytes),
	}
}

// UseJournal journals pending writes on disk, and resumes the writes that a previous process left
// there. A batch that began before the call is not journaled.
func (w *WriteBehind) UseJournal(disk Journaling) {
	drafts, journal := disk.Drafts()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.disk = disk
	var resumed []write
	for _, draft := range drafts {
		if o := (write{draft, context.Background(), new(atomic.Bool)}); w.pendingBudget.TryAcquire(o.weight()) {
			w.pending[o.Name] = o
			resumed = append(resumed, o)
		}
	}
	switch {
	case len(resumed) == 0:
		journal.End()
	case len(w.queue) == 0:
		w.queue = resumed
		w.running.Go(func() { w.flush(journal, len(resumed)) })
	default: // the queue belongs to a running flush
		w.running.Go(func() { w.commitAll(journal, resumed) })
	}
}

// Put queues data to be stored. The caller must not modify data afterwards. Put blocks while too
// many bytes are pending, and fails only if ctx ends first or Wait has been called.
func (w *WriteBehind) Put(ctx context.Context, name string, data []byte, proof store.Proof) error {
	o := write{store.Draft{Name: name, Data: data, Proof: proof}, context.WithoutCancel(ctx), new(atomic.Bool)}
	if err := w.pendingBudget.Acquire(ctx, o.weight()); err != nil {
		return fault.Disk(err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		w.pendingBudget.Release(o.weight())
		return fault.Disk(fs.ErrClosed)
	}
	w.pending[name] = o
	w.queue = append(w.queue, o)
	w.arrived.Notify()
	if len(w.queue) == 1 {
		disk := w.disk
		w.running.Go(func() { w.flushNew(disk) }) //nolint:contextcheck // the batch outlives the request
	}
	return nil
}

func (w *WriteBehind) flushNew(disk Journaling) {
	var journal *store.Journal
	if disk != nil {
		journal = disk.Journal()
	}
	w.flush(journal, 0)
}

// flush collects and commits a batch. journaled counts the queued objects already in the journal.
func (w *WriteBehind) flush(journal *store.Journal, journaled int) {
	w.commitAll(journal, w.collectBatch(journal, journaled))
}

func (w *WriteBehind) commitAll(journal *store.Journal, batch []write) {
	defer journal.End()
	work.Each(context.Background(), writeBehindWorkers, batch, w.commit)
}

// collectBatch journals objects as they arrive, and returns them when the batch is complete.
func (w *WriteBehind) collectBatch(journal *store.Journal, journaled int) (queue []write) {
	quiet := time.Tick(writeBehindQuiet)
	deadline := time.After(writeBehindDelay)
	for seen, complete := w.events(), false; !complete; {
		select {
		case <-w.arrived:
		case <-quiet:
			now := w.events()
			complete, seen = now == seen, now
		case <-w.dropped:
			complete = true
		case <-deadline:
			complete = true
		case <-w.batching.Done():
			complete = true
		}
		queue, complete = w.queued(complete)
		for _, o := range queue[journaled:] {
			journal.Write(o.Draft)
		}
		journaled = len(queue)
	}
	return queue
}

// events returns a counter that increases with every Put and Stir during a batch.
func (w *WriteBehind) events() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return int64(len(w.queue)) + w.stirs.Load()
}

// queued returns the queued objects and reports whether the batch is complete: either the complete
// argument is true or the queue is full. A complete batch is removed from the queue.
func (w *WriteBehind) queued(complete bool) ([]write, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	queue := w.queue
	if complete = complete || len(queue) >= writeBehindBatch; complete {
		w.queue = nil
	}
	return queue, complete
}

// Stir postpones the commit of the current batch, as Put does. Call it when a zip fill starts.
func (w *WriteBehind) Stir() { w.stirs.Add(1) }

// Pending returns an object that has been queued but not yet committed.
func (w *WriteBehind) Pending(name string) (data []byte, proof store.Proof, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	o, ok := w.pending[name]
	return o.Data, o.Proof, ok
}

// Drop discards uncommitted purged objects, so that they are not stored if the purge is lifted.
func (w *WriteBehind) Drop(purged func(name string) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.refused, func(name string, _ write) bool { return purged(name) })
	for name, o := range w.pending {
		if purged(name) {
			o.dropped.Store(true)
			delete(w.pending, name)
			w.dropped.Notify()
		}
	}
}

// Names returns the names of the pending objects that begin with prefix.
func (w *WriteBehind) Names(prefix string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	names := slices.Collect(maps.Keys(w.pending))
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

// Wait commits all pending objects and waits for the results. Later calls to Put fail.
func (w *WriteBehind) Wait() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.stopBatching()
	w.running.Wait()
}

func (w *WriteBehind) commit(o write) {
	defer w.pendingBudget.Release(o.weight())
	if o.dropped.Load() {
		return
	}
	err := Put(w.store, o.Name, Small{o.Data, o.Proof})
	if err != nil {
		LogStoreError(o.ctx, w.log, o.Name, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if o.dropped.Load() {
		return
	}
	delete(w.pending, o.Name)
	if err == nil || errors.Is(err, store.ErrPurged) || !w.refusedBudget.TryAcquire(o.weight()) {
		return
	}
	w.refused[o.Name] = o
	time.AfterFunc(KeepUnstored, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.refused, o.Name)
		w.refusedBudget.Release(o.weight())
	})
}

// Refused returns an object whose commit failed within the last minute.
func (w *WriteBehind) Refused(name string) (o Small, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	refused, ok := w.refused[name]
	return Small{refused.Data, refused.Proof}, ok
}
