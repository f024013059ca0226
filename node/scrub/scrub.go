// Package scrub periodically verifies a node's objects, repairs corrupt ones, and decides which copy wins if
// nodes have different content. See docs/operate/integrity.md.
//
// An object is due for a check 18 to 24 days after the last one. The delay depends on its name, to
// spread out objects that were stored together. Unverified hashes are also checked against the
// checksum database. To yield to a busy disk, a background scrub sleeps four times as long as it
// reads, and ScrubNow sleeps as long as it reads. Only corrupt or replaced objects are removed.
//
// The store quarantines a corrupt object and records a store.Loss. Clients see a cache miss and
// never wait for the repair, which tries these sources, with backoff, for 30 days:
//  1. A node in the region that has the recorded content.
//  2. The archive, if it has the recorded content.
//  3. A node that has different content, unless the checksum database or the archive contradicts it.
//  4. Upstream, if no node has a usable copy. Only the recorded content is accepted.
//
// When two nodes have different copies (see Scrubber.Conflict), the copy that the checksum database confirms
// wins, then the archived one, or else the older one (see ageTolerance for ties). The winner announces its copy,
// so that the other node reaches the same decision. Both copies stay until a decision is possible.
//
// Packages copies, antientropy and holdings detect such conflicts. Package content refuses different content
// before it is stored, and package writeonce decides what the archive keeps.
package scrub

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// Disk is the store to scrub. *store.Disk implements it.
type Disk interface {
	Checker
	Losses

	Stat(name string) (store.Entry, error)
	ReadOnly() error
	SetAside(ctx context.Context, name string, cause error) error
}

// Checker verifies objects and tracks when they were last checked.
type Checker interface {
	store.CheckTimer

	Unchecked(ctx context.Context, before time.Time, limit int) (store.Backlog, error)
	Check(ctx context.Context, name string, pace func(n int, took time.Duration) error) error
	Checked(at time.Time, names ...string) error
}

// Losses tracks the corrupt objects that await repair.
type Losses interface {
	Lost(name string) (store.Loss, error)
	Losses(from string, limit int) (all []store.Loss, next string, err error)
	LossNews() <-chan struct{}
	Forget(name string) error
}

// Node fetches, verifies and stores replacement objects. *node.Node implements it.
type Node interface {
	Taker

	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
	Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error)
}

// Taker stores objects received from other nodes. Its methods close the object's body.
type Taker interface {
	Take(ctx context.Context, t target.Target, obj *cacheapi.Object) error
	Replace(ctx context.Context, t target.Target, obj *cacheapi.Object) error
}

// Copies finds copies on other nodes in the region. *peer.Peers implements it.
type Copies interface {
	Peek(ctx context.Context, t target.Target) (*cacheapi.Object, error)
	PeekSame(ctx context.Context, t target.Target, sum [32]byte) (*cacheapi.Object, error)
}

// Nodes requests an object from a specific node. *conns.Set implements it.
type Nodes interface {
	Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)
}

// Archive reads archived files. *archiver.Keeper implements it.
type Archive interface {
	Open(ctx context.Context, t target.Target, required bool) (*cacheapi.Object, error)
	Hash(ctx context.Context, t target.Target) (string, error)
}

// Config configures a Scrubber.
type Config struct {
	Disk    Disk
	Node    Node
	Copies  Copies
	Nodes   Nodes
	Archive Archive // optional
	// Announce, if set, notifies a member that this node has the named object. It must not block.
	Announce func(member, name string)
	Rate     int64                 // read limit in bytes per second; 0 means DefaultRate
	Metrics  prometheus.Registerer // optional
	Logger   *slog.Logger          // optional
}

// DefaultRate is the default read limit in bytes per second.
const DefaultRate = 50 << 20

// Period is the time within which every object should be checked.
const Period = 30 * 24 * time.Hour

// Scrubber scrubs one node. Its methods may be called concurrently.
type Scrubber struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	times   store.DueChecks

	busy      chan struct{} // holds a value while ScrubNow runs
	queue     chan *repair
	conflicts chan conflict
	suspects  chan string

	mu         sync.Mutex
	repairs    map[string]*repair             // queued and running repairs by name
	retryAt    map[string]time.Time           // when to retry each failed repair
	lastQueued lru.Cache[conflict, time.Time] // when each conflict was last queued
}

// New returns a Scrubber without doing any I/O. It panics if its metrics are already registered.
func New(cfg Config) *Scrubber {
	cfg.Rate = cmp.Or(cfg.Rate, DefaultRate)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Announce == nil {
		cfg.Announce = func(string, string) {}
	}
	return &Scrubber{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics),
		times: store.DueChecks{Disk: cfg.Disk, Kind: store.Scrubs},
		busy:  make(chan struct{}, 1), queue: make(chan *repair, maxRepairs), conflicts: make(chan conflict, maxConflicts),
		suspects: make(chan string, maxSuspects),
		repairs:  map[string]*repair{}, retryAt: map[string]time.Time{}, lastQueued: lru.New[conflict, time.Time](maxConflicts),
	}
}

// Run checks and repairs objects and resolves conflicts until ctx is done.
func (s *Scrubber) Run(ctx context.Context) error {
	var running sync.WaitGroup
	running.Go(func() { s.scrubLoop(ctx) })
	running.Go(func() { s.watchLosses(ctx) })
	running.Go(func() { work.Consume(ctx, s.conflicts, s.resolve) })
	running.Go(func() { work.Consume(ctx, s.suspects, s.checkSuspect) })
	for range repairWorkers {
		running.Go(func() { work.Consume(ctx, s.queue, s.repair) })
	}
	running.Wait()
	return nil
}

type metrics struct {
	objects   *prometheus.CounterVec
	bytes     prometheus.Counter
	repairs   *prometheus.CounterVec
	conflicts *prometheus.CounterVec
	losses    prometheus.Gauge
	oldest    atomic.Int64 // Unix time at which the most overdue object was last checked; 0 if all were checked within minAge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	to := promutil.To(reg)
	m := &metrics{
		objects: to.Counters("ringmod_scrub_objects_total", "Objects scrubbed, by result (good, bad, gone, unreadable).", "result",
			string(resultGood), string(resultCorrupt), string(resultMissing), string(resultSkipped)),
		bytes: to.Counter("ringmod_scrub_bytes_total", "Bytes scrubbed."),
		repairs: to.Counters("ringmod_scrub_repairs_total",
			"Repairs of corrupt objects, by source (peer, archive, peer_other: content differs from the recorded hash, upstream, request: fetched for a client, failed).",
			"from", fromPeer, fromArchive, fromOther, fromUpstream, fromClient, fromNone),
		conflicts: to.Counters("ringmod_scrub_conflicts_total", "Content conflicts with another node or upstream, by outcome (kept, replaced, undecided, refused).",
			"outcome", kept, replaced, undecided, refused),
		losses: to.NewGauge(prometheus.GaugeOpts{Name: "ringmod_scrub_lost_objects", Help: "Corrupt objects awaiting repair."}),
	}
	to.Gauge("ringmod_scrub_oldest_check_seconds", "Longest time since an object was scrubbed, among those examined in the last hour; 0 if under 18 days.", func() float64 {
		if at := m.oldest.Load(); at != 0 {
			return time.Since(time.Unix(at, 0)).Seconds()
		}
		return 0
	})
	return m
}
