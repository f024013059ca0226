package vulnsync

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	pollInterval = time.Minute
	// takeoverInterval is how often a node checks on another one that is expected to refresh.
	takeoverInterval = 5 * time.Second
	fetchTimeout     = 10 * time.Minute
	joinWait         = 15 * time.Second
	minRetry         = 30 * time.Second
)

var errOlder = errors.New("the sources have an older database than the cluster")

// Config configures a [Keeper].
type Config struct {
	Cluster

	Self string // node ID
	File string // stores the snapshot
	// Fetch reads the sources; previous may be nil. If only some sources fail, it returns both a snapshot
	// and an error. It is nil on a node without sources.
	Fetch     func(ctx context.Context, previous *vulndb.Snapshot) (*vulndb.Snapshot, error)
	Interval  time.Duration // between refreshes; 0 means one hour
	Reluctant bool          // the node reads the sources only if all others have failed
	Disabled  bool          // the node neither stores nor serves the database
	Seeded    bool          // there should be other nodes, though none may be known yet
	Metrics   prometheus.Registerer
}

// Keeper stores, refreshes and replicates a node's copy of the database.
type Keeper struct {
	replica

	cfg      Config
	joinedBy time.Time // until then, a poll of no nodes says nothing about the cluster
	failures prometheus.Counter
	fetching atomic.Bool
	failed   atomic.Bool // the last fetch failed, or the node is reluctant

	// Only Run uses these.
	attempts int // failed fetches since the snapshot was last fresh
	retryAt  time.Time

	fileMu sync.Mutex
	saved  *vulndb.Snapshot // the content of the file; nil if it has no snapshot
	exists bool             // the file exists
	warned bool             // the last write failed
}

// NewKeeper returns a Keeper with the stored snapshot, if there is a valid one.
func NewKeeper(cfg Config) *Keeper {
	cfg.Interval = cmp.Or(cfg.Interval, time.Hour)
	k := &Keeper{replica: replica{wake: work.NewSignal()}, cfg: cfg}
	k.registerMetrics()
	k.absent.Store(cfg.Disabled)
	k.failed.Store(cfg.Reluctant)
	if cfg.Seeded {
		k.joinedBy = time.Now().Add(joinWait)
	}
	if !cfg.Disabled {
		k.load()
	}
	return k
}

// Snapshot returns the snapshot. The first call in a cluster starts loading it, and calls wait up to
// 30 s for that. Errors wrap [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (k *Keeper) Snapshot(ctx context.Context) (*vulndb.Snapshot, error) {
	if k.cfg.Disabled {
		return nil, vulndb.ErrDisabled
	}
	return k.replica.Snapshot(ctx)
}

// Run keeps the snapshot up to date until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	if k.cfg.Disabled {
		return nil
	}
	// The first delay lets a restarted node find its peers, which may have refreshed already.
	for delay := takeoverInterval; ; {
		woken := k.sleep(ctx, delay)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the node has stopped
		}
		delay = k.round(ctx, woken)
	}
}

// round catches up with other nodes, and refreshes if that is due and this node's turn. It returns the
// delay until the next round.
func (k *Keeper) round(ctx context.Context, woken bool) time.Duration {
	peers := k.exchange(ctx, woken || k.mayFetch() || k.used.Load() && k.Current() == nil, false)
	if k.used.Load() {
		k.save(ctx)
	}
	if k.due() && k.defers(peers) {
		k.setLoadFailure(nil)
		return takeoverInterval
	}
	// Only a poll of all nodes shows whose turn it is.
	if k.mayFetch() && len(peers) < len(k.cfg.Nodes()) {
		return takeoverInterval
	}
	if k.mayFetch() {
		err := k.refresh(ctx)
		peers = k.exchange(ctx, true, err != nil)
		if k.due() && k.defers(peers) {
			return takeoverInterval
		}
	}
	if !k.due() {
		k.attempts, k.retryAt = 0, time.Time{}
	} else if k.Current() == nil {
		k.setLoadFailure(failureOf(k.cfg.Fetch != nil || slices.ContainsFunc(peers, func(p peer) bool { return p.Value.GetHasSources() })))
	}
	return work.Jitter(pollInterval, 0.2)
}

// exchange sends this node's state to other nodes, and copies a newer snapshot from them.
func (k *Keeper) exchange(ctx context.Context, all, failed bool) []peer {
	peers := k.cfg.poll(ctx, all, &ringmodv1.GetVulnDBRequest{Version: versionOf(k.baseline()), Used: k.used.Load(), Failed: failed})
	if slices.ContainsFunc(peers, func(p peer) bool { return p.Value.GetUsed() }) {
		k.used.Store(true)
	}
	k.cfg.pull(ctx, &k.replica, peers, func(s *vulndb.Snapshot) bool { return k.install(ctx, s) })
	if len(peers) > 0 || !time.Now().Before(k.joinedBy) {
		k.noteAbsence(peers)
	}
	return peers
}

// due reports whether the cluster should read the sources.
func (k *Keeper) due() bool {
	s := k.baseline()
	return k.used.Load() && (s == nil || time.Since(s.Meta().Checked) >= k.cfg.Interval)
}

func (k *Keeper) mayFetch() bool {
	return k.cfg.Fetch != nil && k.due() && !time.Now().Before(k.retryAt)
}

// defers reports whether another node is refreshing, or comes before this one. Nodes take turns in the
// order of their IDs, and those that have failed go last.
func (k *Keeper) defers(peers []peer) bool {
	last := k.cfg.Fetch == nil || k.failed.Load()
	return slices.ContainsFunc(peers, func(p peer) bool {
		ready := p.Value.GetHasSources() && !p.Value.GetFailed()
		return p.Err == nil && (p.Value.GetFetching() || ready && (last || p.ID < k.cfg.Self))
	})
}

func (k *Keeper) refresh(ctx context.Context) error {
	k.fetching.Store(true)
	defer k.fetching.Store(false)
	k.setLoadFailure(nil)
	err := k.fetch(ctx)
	k.failed.Store(err != nil || k.cfg.Reluctant)
	if err != nil && ctx.Err() == nil {
		delay := work.Backoff{Min: minRetry, Max: k.cfg.Interval / 2}.Delay(k.attempts)
		k.attempts++
		k.retryAt = time.Now().Add(delay)
		k.failures.Inc()
		k.cfg.Logger.WarnContext(ctx, "cannot refresh the vulnerability database", "err", err)
	}
	return err
}

func (k *Keeper) fetch(ctx context.Context) (err error) {
	defer work.Recover(ctx, k.cfg.Logger, "refreshing the vulnerability database", &err)
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	s, err := k.cfg.Fetch(ctx, k.baseline())
	switch {
	case s == nil:
		return err
	case inFuture(s.Meta()):
		return errFuture
	}
	if k.install(ctx, s); err == nil && k.due() {
		return errOlder
	}
	return err
}

// install makes s the current snapshot and stores it, unless it is not newer.
func (k *Keeper) install(ctx context.Context, s *vulndb.Snapshot) bool {
	old := k.Current()
	if !k.replace(s) {
		return false
	}
	k.used.Store(true)
	k.save(ctx)
	if m := s.Meta(); old == nil || old.Meta().Digest != m.Digest {
		k.cfg.Logger.InfoContext(ctx, "updated the vulnerability database", "sources", m.Sources, "modified", m.Modified, "records", m.Records, "skipped", m.Skipped)
	}
	return true
}
