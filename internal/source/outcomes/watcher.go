package outcomes

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// PingTimeout is how long a source must be silent to count as hanging. A shorter time would take
	// a busy mirror for a dead one, and clients would get outdated versions although it can answer.
	PingTimeout = 15 * time.Second
	// QuickPing is the time in which a healthy source answers a ping.
	QuickPing = 2500 * time.Millisecond

	// longTimeout is for a ping that goes on beside the quick ones, so that a very slow source is noticed.
	longTimeout = 70 * time.Second
	pingGap     = time.Second
	// trustFor is how long a response makes another ping unnecessary.
	trustFor = 2 * time.Second
	// idleAfter is how long a source is watched after the last question about it.
	idleAfter  = time.Hour
	maxWatches = 128 // clients choose the hosts
)

// Ping sends a cheap request, and reports whether it has timed out. A refusal is not a timeout.
type Ping func(context.Context) (timedOut bool)

// Watcher tells a source that does not respond at all from one that is slow. A source that answers neither
// a ping nor any other request hangs. It is pinged until it responds again, so that further requests
// need not wait to find out. A Watcher is safe for concurrent use.
type Watcher struct {
	table                 *Table
	timeout, quickTimeout time.Duration
	log                   *slog.Logger
	stopping              context.Context //nolint:containedctx // pings outlive the requests that start them
	stop                  context.CancelFunc
	pings                 sync.WaitGroup
	hanging               atomic.Int32

	mu      sync.Mutex
	watches map[string]*watch
}

// watch is the series of pings to one source. It ends with the first response.
type watch struct {
	record  *Record
	decided chan struct{} // closed when the record says whether the source hangs
	cancel  context.CancelFunc

	// The other fields are guarded by Watcher.mu.
	configured   bool
	asked, ended time.Time
}

// NewWatcher returns a Watcher that writes to table. A source has timeout to answer its first ping.
// While it hangs, each ping has quickTimeout, so that a recovery is noticed soon.
func NewWatcher(table *Table, timeout, quickTimeout time.Duration, log *slog.Logger) *Watcher {
	ctx, stop := context.WithCancel(context.Background())
	return &Watcher{table: table, timeout: timeout, quickTimeout: quickTimeout, log: log, stopping: ctx, stop: stop, watches: map[string]*watch{}}
}

// Stop ends all pings and waits for them.
func (w *Watcher) Stop() {
	w.mu.Lock()
	w.stop()
	w.mu.Unlock()
	w.pings.Wait()
}

// Any reports whether some source is known to hang.
func (w *Watcher) Any() bool { return w.hanging.Load() > 0 }

// Known reports whether a source is known to hang. It does not block.
func (w *Watcher) Known(source string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.watches[source]
	if s == nil {
		return false
	}
	s.asked = time.Now()
	return s.record.Reach().Hangs()
}

// Check reports whether a source hangs. Unless that is known, it waits for a ping, which concurrent calls share.
// configured marks a source that the operator has chosen, which those that clients name cannot displace.
func (w *Watcher) Check(ctx context.Context, source string, configured bool, ping Ping) bool {
	s := w.start(source, configured, ping) //nolint:contextcheck // the pings outlive the request
	return s != nil && work.Await(ctx, s.decided) && s.record.Reach().Hangs()
}

// start returns the current watch of a source, or nil if w has stopped.
func (w *Watcher) start(source string, configured bool, ping Ping) *watch {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.watches[source]; s != nil && (s.ended.IsZero() || time.Since(s.ended) < trustFor) {
		s.asked, s.configured = time.Now(), s.configured || configured
		return s
	}
	if w.stopping.Err() != nil {
		return nil
	}
	w.makeRoom()
	ctx, cancel := context.WithCancel(w.stopping)
	s := &watch{record: w.table.Of(source), decided: make(chan struct{}), cancel: cancel, configured: configured, asked: time.Now()}
	w.watches[source] = s
	w.pings.Go(func() {
		defer cancel()
		w.run(ctx, s, ping)
		w.mu.Lock()
		defer w.mu.Unlock()
		s.ended = time.Now()
	})
	return s
}

// makeRoom ends the least recently needed watch if there are too many. The caller holds w.mu.
func (w *Watcher) makeRoom() {
	if len(w.watches) >= maxWatches {
		maps.DeleteFunc(w.watches, func(_ string, s *watch) bool { return !s.ended.IsZero() })
	}
	if len(w.watches) < maxWatches {
		return
	}
	sources := slices.SortedFunc(maps.Keys(w.watches), func(a, b string) int { return w.watches[a].asked.Compare(w.watches[b].asked) })
	oldest := sources[max(0, slices.IndexFunc(sources, func(source string) bool { return !w.watches[source].configured }))]
	w.watches[oldest].cancel()
	delete(w.watches, oldest)
}

// run pings the source until it responds, is idle or ctx ends.
func (w *Watcher) run(ctx context.Context, s *watch, ping Ping) {
	responded, answers, timeouts := s.record.awaitResponse(), make(chan time.Duration, 2), work.NewSignal()
	repeat := func(timeout time.Duration) {
		for ctx.Err() == nil && !w.isIdle(s) {
			if took, timedOut := w.send(ctx, ping, timeout); !timedOut {
				answers <- took
				return
			}
			timeouts.Notify()
			_ = work.Sleep(ctx, pingGap)
		}
		s.cancel()
	}
	w.pings.Go(func() { repeat(longTimeout) })
	hangs := false
	select {
	case took := <-answers:
		s.record.Pinged(took)
	case <-responded:
	case <-ctx.Done():
	case <-timeouts:
		hangs = ctx.Err() == nil
	case <-time.After(s.record.Reach().Timeout(w.timeout)):
		hangs = true
	}
	if !hangs {
		close(s.decided)
		return
	}

	start := time.Now()
	s.record.update(func(r *Reach) { r.HangsSince, r.LastError, r.LastErrorAt = start, errHangs.Text, start })
	w.hanging.Add(1)
	close(s.decided)
	w.pings.Go(func() { repeat(w.quickTimeout) })
	took := w.timeout
	select {
	case took = <-answers:
	case <-responded:
	case <-ctx.Done():
	}
	s.record.update(func(r *Reach) { r.HangsSince = time.Time{} })
	w.hanging.Add(-1)
	if took > w.quickTimeout && ctx.Err() == nil { // either the source is very slow, or it has just recovered
		if took, timedOut := w.send(ctx, ping, longTimeout); !timedOut {
			s.record.Pinged(took)
		}
	}
}

func (w *Watcher) send(ctx context.Context, ping Ping, timeout time.Duration) (took time.Duration, timedOut bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer work.Recover(ctx, w.log, "pinging a source", nil)
	start := time.Now()
	timedOut = ping(ctx)
	return time.Since(start), timedOut
}

func (w *Watcher) isIdle(s *watch) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(s.asked) > idleAfter
}
