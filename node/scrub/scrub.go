// Package scrub keeps what a node holds as it was stored: it reads everything from time
// to time, and gets again what has become bad.
//
// # Checking
//
// Every object is read within 30 days of its last check and compared with its entry:
// size, the CRC-32C of each chunk, SHA-256; a hash that no checksum database had confirmed
// is shown to one. What was checked longest ago comes first; each object has its own day
// between the 18th and the 24th, so that what came together need not be read
// together. After each chunk the scrubber rests, in the background four times as long as the
// chunk took, so that a disk which readers keep busy sees little of it, and never reads
// more than Config.Rate. When an object was checked is kept in the store's index.
//
// ScrubNow does the same for an operator: at once, everything that was not checked within a
// day, or everything; it rests as long as it works.
//
// # Repair
//
// A bad copy, found by a scrub or by a reader, is in the store's quarantine when it is known here,
// and its entry is a store.Loss. What is lost is got again: the same bytes from a
// node of the region; where no node has these, other bytes that another node holds, unless
// the checksum database contradicts; and where no node has any, from upstream, but
// then the store takes only the bytes that were recorded. What cannot be got is tried
// again, at growing distances, for 30 days. Clients never wait for any of it: for
// them the object is absent here and others are asked.
//
// # Two copies that disagree
//
// Where another node has other bytes under the same name (Conflict), the copy stays whose
// hash the checksum database confirms; with both or none confirmed, the older one. The
// node with the other copy takes that one over, verified, and has its own in the
// quarantine; the node whose copy stays announces it, so that the other one comes to the
// same end. As long as it cannot be told which is which, both stay. Whatever comes of it,
// there is a line in the log, at level error, and a count.
//
// It removes nothing that it has not seen to be bad or has replaced.
package scrub

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/counts"
	"github.com/ringmod/ringmod/node/store"
)

// Disk is what is scrubbed; *store.Disk is one.
type Disk interface {
	Checker
	Losses

	Stat(name string) (store.Entry, error)
	ReadOnly() error
	SetAside(ctx context.Context, name string, cause error) error
}

// Checker knows what was checked when.
type Checker interface {
	Unchecked(ctx context.Context, before time.Time, most int) (store.Backlog, error)
	Check(ctx context.Context, name string, pace func(n int, took time.Duration) error) error
	Checked(at time.Time, names ...string) error
}

// Losses knows what was bad and is not back yet.
type Losses interface {
	Lost(name string) (store.Loss, error)
	Losses(from string, most int) (all []store.Loss, next string, err error)
	LossNews() <-chan struct{}
	Forget(name string) error
}

// Node takes what is got again; *node.Node is one.
type Node interface {
	Taker

	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
	Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error)
}

// Taker stores objects of other nodes. It closes them.
type Taker interface {
	Take(ctx context.Context, t target.Target, obj *cache.Object) error
	Replace(ctx context.Context, t target.Target, obj *cache.Object) error
}

// Copies finds copies of the region; *peer.Peers does.
type Copies interface {
	Peek(ctx context.Context, t target.Target) (*cache.Object, error)
	PeekSame(ctx context.Context, t target.Target, sum [32]byte) (*cache.Object, error)
}

// Nodes is the way to the other nodes; *conns.Set is one.
type Nodes interface {
	Get(ctx context.Context, id string, req cache.Request, o wire.Options) (*cache.Object, error)
}

// Config says what is scrubbed.
type Config struct {
	Disk   Disk
	Node   Node
	Copies Copies
	Nodes  Nodes
	// Announce tells a member of an object that is stored here. It must not block.
	Announce func(member, name string)
	Rate     int64                 // bytes a second; 0 = DefaultRate
	Metrics  prometheus.Registerer // nil = none
	Logger   *slog.Logger          // nil = silent
}

// DefaultRate is how much may be read per second.
const DefaultRate = 50 << 20

// Period is within how long everything is read.
const Period = 30 * 24 * time.Hour

// Scrubber scrubs one node. Its methods may be called concurrently.
type Scrubber struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics

	busy      chan struct{} // holds a value while an operator's scrub runs
	queue     chan *repair
	conflicts chan conflict
	suspects  chan string

	mu       sync.Mutex
	repairs  map[string]*repair              // that wait or run
	again    map[string]time.Time            // when a repair that has failed is tried next
	resolved *lru.Cache[conflict, time.Time] // when a conflict was last looked at
}

// New returns a Scrubber. It does no I/O. It panics when the metrics are registered
// already.
func New(cfg Config) *Scrubber {
	cfg.Rate = cmp.Or(cfg.Rate, DefaultRate)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Announce == nil {
		cfg.Announce = func(string, string) {}
	}
	resolved, _ := lru.New[conflict, time.Time](maxConflicts)
	return &Scrubber{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics),
		busy: make(chan struct{}, 1), queue: make(chan *repair, maxRepairs), conflicts: make(chan conflict, maxConflicts),
		suspects: make(chan string, maxSuspects),
		repairs:  map[string]*repair{}, again: map[string]time.Time{}, resolved: resolved,
	}
}

// Run checks and repairs until ctx is done.
func (s *Scrubber) Run(ctx context.Context) error {
	var running sync.WaitGroup
	running.Go(func() { s.trickle(ctx) })
	running.Go(func() { s.watchLosses(ctx) })
	running.Go(func() { serve(ctx, s.conflicts, s.resolve) })
	running.Go(func() { serve(ctx, s.suspects, s.checkSuspect) })
	for range repairers {
		running.Go(func() { serve(ctx, s.queue, s.repair) })
	}
	running.Wait()
	return nil
}

// serve calls do for each value of queue, until ctx ends.
func serve[T any](ctx context.Context, queue <-chan T, do func(context.Context, T)) {
	for {
		select {
		case <-ctx.Done():
			return
		case each := <-queue:
			do(ctx, each)
		}
	}
}

type metrics struct {
	objects   *prometheus.CounterVec
	bytes     prometheus.Counter
	repairs   *prometheus.CounterVec
	conflicts *prometheus.CounterVec
	losses    prometheus.Gauge
	oldest    atomic.Int64 // unix seconds of the oldest check; 0 = nothing waits
}

func newMetrics(reg prometheus.Registerer) *metrics {
	to := counts.To(reg)
	m := &metrics{
		objects: to.Counters("ringmod_scrub_objects_total", "Objects that were compared with their entries by result (good, bad, gone, unreadable).", "result",
			string(good), string(bad), string(gone), string(skipped)),
		bytes: to.Counter("ringmod_scrub_bytes_total", "Bytes that were compared."),
		repairs: to.Counters("ringmod_scrub_repairs_total",
			"Bad copies by where a good one came from (peer, peer_other: other bytes than were recorded, upstream, request: fetched for a client, failed).",
			"from", fromPeer, fromOther, fromUpstream, fromClient, fromNone),
		conflicts: to.Counters("ringmod_scrub_conflicts_total", "Copies that disagree with another node's or upstream's by outcome (kept, replaced, undecided, refused).",
			"outcome", kept, replaced, undecided, refused),
		losses: to.NewGauge(prometheus.GaugeOpts{Name: "ringmod_scrub_lost_objects", Help: "Objects whose copy was bad and that are not back yet."}),
	}
	to.Gauge("ringmod_scrub_oldest_check_seconds", "Age of the check that lies back longest, as of the last look; 0 below 18 days.", func() float64 {
		if at := m.oldest.Load(); at != 0 {
			return time.Since(time.Unix(at, 0)).Seconds()
		}
		return 0
	})
	return m
}
