// Package hotcopy spreads requests for popular module versions over additional nodes of a region,
// so that they do not overload the replicas.
//
// A node marks a version (its .info, .mod and .zip together) as hot if its traffic exceeds a
// threshold. The node's responses then carry a fanout: the number of ranks over which callers may
// spread requests for a minute. The fanout grows with the load. Spreading ends when the version's
// total load, divided by the number of replicas, falls below half the threshold.
//
// A node within the fanout that is not a replica pulls a missing object from a replica's disk. It
// runs up to two pulls at a time, one per object, and retries a failed one after 5 s or more.
//
// Counting uses a lock-free count-min sketch of three rows of 4096 counters. Versions that share a
// counter in every row are counted together.
package hotcopy

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/ring"
)

// A version is hot if it exceeds maxRate, or if it exceeds maxShare while reaching both minBytes
// and minRate.
const (
	maxRate  = 50.0    // requests per second
	maxShare = 0.20    // fraction of all bytes that the node sends
	minBytes = 8 << 20 // bytes per second
	minRate  = 2.0     // requests per second

	coolBelow = 0.5 // a version stops being hot when its total load (see usage.load), divided by the number of replicas, falls below this
	maxHot    = 256 // maximum number of hot versions at a time

	// widenDelay is the time needed to measure the effect of a fanout before increasing it.
	widenDelay = 2 * period
	// idleTimeout is how long a version stays hot without requests. It exceeds the minute for which
	// callers remember the fanout.
	idleTimeout = 2 * time.Minute
)

// Nodes provides access to the other nodes. It is implemented by *conns.Set.
type Nodes interface {
	Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)
	Usable(id string) bool
}

// Node is the local node. It is implemented by *node.Node.
type Node interface {
	// TakeHot verifies another node's object, stores it as a hot copy and closes its body.
	TakeHot(ctx context.Context, t target.Target, obj *cacheapi.Object) error
}

// Config configures Keys.
type Config struct {
	Node         Node              // the local one
	Self, Region string            // this node's ID and region
	View         func() *ring.View // returns the current placement, or nil
	Nodes        Nodes
	Metrics      prometheus.Registerer // optional
	Logger       *slog.Logger          // optional
}

// Keys tracks the hot versions of one node. It also pulls hot copies when callers spread requests
// to this node although it is not a replica. It is safe for concurrent use.
type Keys struct {
	cfg    Config
	log    *slog.Logger
	pulled *prometheus.CounterVec // by result
	sketch *sketch
	pulls  pulls

	mu    sync.Mutex // guards the swept field and serializes updates of the hot map
	swept time.Time
	hot   atomic.Pointer[map[module.Version]*hotVersion]
}

type hotVersion struct {
	ranks int          // number of ranks over which callers may spread requests
	since time.Time    // when the number of ranks was last set
	last  atomic.Int64 // time of the last request, in Unix nanoseconds
}

// New returns a Keys with no hot versions. It panics if the metrics are already registered.
func New(cfg Config) *Keys {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	to := promutil.To(cfg.Metrics)
	k := &Keys{
		cfg: cfg, log: cfg.Logger, sketch: newSketch(time.Now()), pulls: pulls{queue: make(chan target.Target, maxPulls), known: map[string]time.Time{}},
		pulled: to.Counters("ringmod_hot_pulls_total", "Pulls of hot objects from other nodes, by result (ok, failed).", "result", "ok", "failed"),
	}
	k.hot.Store(&map[module.Version]*hotVersion{})
	to.Gauge("ringmod_hot_versions", "Number of hot module versions whose requests this node spreads over additional nodes.",
		func() float64 { return float64(k.count()) })
	return k
}

// Spreads reports whether objects of the given kind can have hot copies.
func Spreads(kind target.Kind) bool {
	return kind == target.Info || kind == target.Mod || kind == target.Zip
}

// Sent records a response of size bytes for t. It returns the number of ranks over which callers
// may spread requests for t, or 0 if they should use only its replicas.
func (k *Keys) Sent(t target.Target, size int64) int {
	if !Spreads(t.Kind) {
		return 0
	}
	key, now := t.Module(), time.Now()
	load := k.sketch.add(key, size, now).load()
	current := (*k.hot.Load())[key]
	switch {
	case current == nil && load <= 1:
		return 0
	case current != nil:
		current.last.Store(now.UnixNano())
	}
	return k.updateRanks(t, current, load, now)
}

// updateRanks adjusts a hot version's fanout to its load and returns it, or 0 if requests are not
// to be spread. The current parameter is nil if the version has just become hot.
func (k *Keys) updateRanks(t target.Target, current *hotVersion, load float64, now time.Time) int {
	next := k.cfg.View().Next()
	replicas, maxRanks := next.ReplicaCount(k.cfg.Region), len(next.Ranks(k.cfg.Region, ring.OfTarget(t)))
	if maxRanks <= replicas {
		return 0
	}
	if current == nil {
		ranks := min(int(math.Ceil(load*float64(replicas))), maxRanks)
		return k.set(t.Module(), max(ranks, replicas+1), now)
	}
	total := load * float64(current.ranks) // estimated load across all ranks
	switch wanted := min(int(math.Ceil(total)), maxRanks); {
	case total < coolBelow*float64(replicas):
		return k.set(t.Module(), 0, now)
	case wanted > current.ranks && now.Sub(current.since) >= widenDelay:
		return k.set(t.Module(), wanted, now)
	default:
		return min(current.ranks, maxRanks)
	}
}

// set records a version's fanout, where 0 means not hot, and drops idle versions. It returns that
// fanout, or 0 if too many versions are hot.
func (k *Keys) set(key module.Version, ranks int, now time.Time) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	old := *k.hot.Load()
	if len(old) >= maxHot && old[key] == nil && now.Sub(k.swept) < period {
		return 0
	}
	k.swept = now
	hot := make(map[module.Version]*hotVersion, len(old)+1)
	for other, v := range old {
		if other != key && now.UnixNano()-v.last.Load() < int64(idleTimeout) {
			hot[other] = v
		}
	}
	if len(hot) >= maxHot {
		ranks = 0
	}
	if ranks > 0 {
		hot[key] = &hotVersion{ranks: ranks, since: now}
		hot[key].last.Store(now.UnixNano())
	}
	k.hot.Store(&hot)
	k.log.Debug("hot version", "module", key.Path, "version", key.Version, "ranks", ranks)
	return ranks
}

func (k *Keys) count() int {
	n := 0
	for _, v := range *k.hot.Load() {
		if time.Now().UnixNano()-v.last.Load() < int64(idleTimeout) {
			n++
		}
	}
	return n
}
