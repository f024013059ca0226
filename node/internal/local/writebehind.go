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

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/store"
)

// Limits of what waits for the disk.
const (
	writeBehindBytes   = 64 << 20
	writeBehindWorkers = 16 // commits at once; they share index transactions
	// An object waits for others until none has come, and no zip, for
	// writeBehindQuiet, at most writeBehindDelay: the writes of a burst, such as a
	// module graph and its zips, then come behind its answers and not between
	// them, and share transactions.
	writeBehindQuiet = 500 * time.Millisecond
	writeBehindBatch = 4096 // objects that do not wait for more
	writeBehindDelay = 5 * time.Second

	unstoredBytes = 16 << 20 // of what the disk has not taken
)

// KeepUnstored is how long what the disk has not taken stays in memory for the nodes that fill in
// place of this one.
const KeepUnstored = time.Minute

// WriteBehind stores small verified objects without making their readers wait
// for fsync. Until an object is stored, Pending yields it, so that nothing is
// fetched twice; what the disk does not take stays there for a minute. What a crash takes away is
// absent and is fetched again; with UseJournal, a kill takes nothing.
type WriteBehind struct {
	store store.Store
	disk  Journaling // nil: there is no journal
	log   *slog.Logger

	pendingBudget *semaphore.Weighted // bytes that may still wait
	refusedBudget *semaphore.Weighted // bytes that may stay though the disk has not taken them
	running       sync.WaitGroup

	stopBatching func()          // ends the waiting for others
	batching     context.Context //nolint:containedctx // ended by hurry
	stirs        atomic.Int64    // how often a burst went on without an object
	arrived      work.Signal     // an object
	dropped      work.Signal     // the journal contains a purged object

	mu      sync.Mutex
	pending map[string]write
	refused map[string]write // by the disk
	queue   []write          // not yet being stored
	closed  bool             // Wait waits: running must not grow any more
}

// Journaling is a disk that keeps what waits; *store.Disk is one.
type Journaling interface {
	Drafts() ([]store.Draft, *store.Journal)
	Journal() *store.Journal
}

// write is one object on its way to the store.
type write struct {
	store.Draft

	ctx     context.Context //nolint:containedctx // of the request, for the log
	dropped *atomic.Bool    // set by Drop
}

// weight is what o takes of the room: one that is larger than all of it takes all.
func (o write) weight() int64 { return min(int64(len(o.Data)), writeBehindBytes) }

// NewWriteBehind returns a writer in front of s.
func NewWriteBehind(s store.Store, log *slog.Logger) *WriteBehind {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	batching, stopBatching := context.WithCancel(context.Background())
	return &WriteBehind{
		store: s, log: log, pending: map[string]write{}, refused: map[string]write{}, stopBatching: stopBatching, batching: batching, arrived: work.NewSignal(), dropped: work.NewSignal(),
		pendingBudget: semaphore.NewWeighted(writeBehindBytes), refusedBudget: semaphore.NewWeighted(unstoredBytes),
	}
}

// UseJournal has disk keep what waits, and goes on with what an earlier process has left there. It is
// called before Put.
func (w *WriteBehind) UseJournal(disk Journaling) {
	w.disk = disk
	drafts, journal := disk.Drafts()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, draft := range drafts {
		if o := (write{draft, context.Background(), new(atomic.Bool)}); w.pendingBudget.TryAcquire(o.weight()) {
			w.pending[o.Name] = o
			w.queue = append(w.queue, o)
		}
	}
	if journaled := len(w.queue); journaled > 0 {
		w.running.Go(func() { w.flush(journal, journaled) })
	} else {
		journal.End()
	}
}

// Put takes data, which the caller no longer changes. It waits when too much
// waits already, and fails only when ctx ends before there is room or after Wait.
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
		w.running.Go(w.flushNew)
	}
	return nil
}

func (w *WriteBehind) flushNew() {
	var journal *store.Journal
	if w.disk != nil {
		journal = w.disk.Journal()
	}
	w.flush(journal, 0)
}

// flush stores what comes together, when the burst is over. The first of the queue are in the journal.
func (w *WriteBehind) flush(journal *store.Journal, journaled int) {
	defer journal.End()
	work.Each(context.Background(), writeBehindWorkers, w.collectBatch(journal, journaled), w.commit)
}

// gather returns what came until the burst was over, and has it in the journal at once.
func (w *WriteBehind) collectBatch(journal *store.Journal, journaled int) (queue []write) {
	quiet := time.NewTicker(writeBehindQuiet)
	defer quiet.Stop()
	deadline := time.After(writeBehindDelay)
	for seen, complete := w.events(), false; !complete; {
		select {
		case <-w.arrived:
		case <-quiet.C:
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

// events counts what has come, of which a burst consists.
func (w *WriteBehind) events() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return int64(len(w.queue)) + w.stirs.Load()
}

// queued returns what waits. It is taken when the burst is over, or there is too much.
func (w *WriteBehind) queued(complete bool) ([]write, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	queue := w.queue
	if complete = complete || len(queue) >= writeBehindBatch; complete {
		w.queue = nil
	}
	return queue, complete
}

// Stir says that a burst goes on, without an object to store.
func (w *WriteBehind) Stir() { w.stirs.Add(1) }

// Pending returns an object that waits to be stored.
func (w *WriteBehind) Pending(name string) (data []byte, proof store.Proof, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	o, ok := w.pending[name]
	return o.Data, o.Proof, ok
}

// Drop discards the waiting objects that were purged. Otherwise a quick lift would let them be stored.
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

// Names returns the names of the objects that wait to be stored and begin with prefix.
func (w *WriteBehind) Names(prefix string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	names := slices.Collect(maps.Keys(w.pending))
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

// Wait returns when everything that was Put is stored or has failed. Nothing is
// taken any more.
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

// Refused returns an object that the disk has not taken within the last minute.
func (w *WriteBehind) Refused(name string) (o Small, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	refused, ok := w.refused[name]
	return Small{refused.Data, refused.Proof}, ok
}
