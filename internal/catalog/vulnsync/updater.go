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

	"github.com/ringmod/ringmod/internal/catalog/vulnfeed"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	pollInterval = time.Minute
	// takeoverInterval is how often a node checks on another one that is expected to refresh.
	takeoverInterval = 5 * time.Second
	fetchTimeout     = 10 * time.Minute
	joinWait         = 15 * time.Second // until then, a poll of no nodes says nothing about the cluster
	minRetry         = 30 * time.Second
	// Work that is pending between refreshes is usually a gap, so it is retried sooner.
	minPendingRetry = 2 * time.Second
	maxPendingRetry = time.Minute
)

var errOlder = errors.New("the sources have an older database than the cluster")

// Feed is a node's list of sources. [vulnfeed.Feed] implements and documents it.
type Feed interface {
	Keys() []string
	Adopt(s, previous *vulndb.Snapshot) (*vulndb.Snapshot, error)
	Import(s, previous *vulndb.Snapshot) (*vulndb.Snapshot, error)
	Pending(s *vulndb.Snapshot, plan vulnfeed.Plan) bool
	Fetch(ctx context.Context, previous *vulndb.Snapshot, plan vulnfeed.Plan) (*vulndb.Snapshot, error)
}

// Config configures an [Updater].
type Config struct {
	Cluster

	Self      string // node ID
	File      string // stores the snapshot
	Feed      Feed
	Interval  time.Duration // between refreshes; 0 means one hour
	Reluctant bool          // the node reads the sources only if all others have failed
	Disabled  bool          // the node neither stores nor serves the database
	Seeded    bool          // there should be other nodes, though none may be known yet
	// JoinError, if set, returns an error while the node cannot join its cluster.
	JoinError func() error
	Metrics   prometheus.Registerer
}

// Updater stores, refreshes and replicates a node's copy of the database.
type Updater struct {
	replica

	cfg      Config
	started  time.Time
	metNodes atomic.Bool // another node has been seen, so status requests need not list the members
	failures prometheus.Counter
	fetching atomic.Bool
	failed   atomic.Bool // the last fetch failed, or the node is reluctant

	storeMu sync.Mutex // guards file, and is held to derive the next snapshot from the current one
	file    snapshotFile
}

// rounds is the state of Run, which no other goroutine uses.
type rounds struct {
	*Updater

	scheduled, pending retry // of scheduled refreshes, and of the work that is pending between them
	reread             bool  // the node has read its files as a member of its cluster
	// withheld is a first snapshot that lacks a source, until no other node can have a better one.
	withheld *vulndb.Snapshot
}

// retry delays the attempts at some work until it is done.
type retry struct {
	attempts int
	at       time.Time
}

func (r *retry) allowed() bool { return !time.Now().Before(r.at) }

func (r *retry) postpone(b work.Backoff) {
	r.at = time.Now().Add(b.Delay(r.attempts))
	r.attempts++
}

// NewUpdater returns an Updater with the stored snapshot, if there is a valid one.
func NewUpdater(cfg Config) *Updater {
	cfg.Interval = cmp.Or(cfg.Interval, time.Hour)
	k := &Updater{replica: replica{wake: work.NewSignal()}, cfg: cfg, started: time.Now(), file: snapshotFile{path: cfg.File, log: cfg.Logger}}
	k.registerMetrics()
	k.failed.Store(cfg.Reluctant)
	if !cfg.Disabled {
		k.load()
	}
	return k
}

// Snapshot returns the snapshot. The first call in a cluster starts loading it, and calls wait up to
// 30 s for that. Errors wrap [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (k *Updater) Snapshot(ctx context.Context) (*vulndb.Snapshot, error) {
	if k.cfg.Disabled {
		return nil, vulndb.ErrDisabled
	}
	return k.replica.Snapshot(ctx)
}

// Absent reports whether no node has a snapshot, by the last response of each.
func (k *Updater) Absent() bool {
	return k.cfg.Disabled || k.Current() == nil && !k.joining() && (k.absent.Load() || len(k.cfg.Members()) == 0)
}

// Disabled reports whether the node has --vulndb off.
func (k *Updater) Disabled() bool { return k.cfg.Disabled }

// Notice makes the node catch up with one that is new or has returned. It starts a round, which polls
// all nodes, unless that node has the same sources and no newer snapshot, and no work is pending.
func (k *Updater) Notice(ctx context.Context, id string) error {
	if !k.used.Load() {
		return nil
	}
	if own := k.baseline(); own != nil && !k.cfg.Feed.Pending(own, vulnfeed.Plan{Complete: true}) {
		p := k.cfg.poll(ctx, []string{id}, &ringmodv1.GetVulnDBRequest{Version: versionOf(own), Used: true}, nil)[0]
		newer := hasSnapshot(p) && k.accepts(metaOf(p.Value.GetVersion()))
		if p.Err == nil && !newer && slices.Equal(p.Value.GetSources(), k.cfg.Feed.Keys()) {
			return nil
		}
	}
	k.wake.Notify()
	return nil
}

// joining reports whether there may be nodes that this one does not know.
func (k *Updater) joining() bool {
	alone := k.cfg.Seeded && time.Since(k.started) < joinWait && !k.metNodes.Load()
	if alone && len(k.cfg.Members()) > 0 {
		k.metNodes.Store(true)
		alone = false
	}
	return alone || k.cfg.JoinError != nil && k.cfg.JoinError() != nil
}

// mayExistElsewhere reports whether this node lacks a snapshot, and a known node has not said the same.
func (k *Updater) mayExistElsewhere() bool {
	return k.Current() == nil && !k.absent.Load() && len(k.cfg.Members()) > 0
}

func (k *Updater) hasSources() bool { return len(k.cfg.Feed.Keys()) > 0 }

func (k *Updater) hasPending(plan vulnfeed.Plan) bool { return k.cfg.Feed.Pending(k.baseline(), plan) }

// Run keeps the snapshot up to date until ctx ends.
func (k *Updater) Run(ctx context.Context) error {
	if k.cfg.Disabled {
		return nil
	}
	r := &rounds{Updater: k}
	if k.hasPending(vulnfeed.Plan{Complete: true, Restarted: r.restarted()}) {
		k.wake.Notify() // --vulndb or its files may have changed
	}
	// The first delay lets a restarted node find its peers, which may have refreshed already.
	for delay := takeoverInterval; ; {
		woken := work.AwaitFor(ctx, k.wake, delay)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the node has stopped
		}
		delay = r.round(ctx, woken)
	}
}

// round catches up with other nodes, and reads the sources if that is due and this node's turn. It
// returns the delay until the next round.
func (k *rounds) round(ctx context.Context, woken bool) time.Duration {
	all := woken || k.needsAll()
	peers := k.exchange(ctx, all, false)
	k.releaseWithheld(ctx)
	if k.used.Load() {
		k.save(ctx)
	}
	switch {
	case !all && k.needsAll():
		return 0
	case k.mayRefresh() && len(peers) < len(k.cfg.Nodes()): // a node came up during the poll
		return takeoverInterval
	}
	plan := k.plan(peers)
	plan.Scheduled = k.mayRefresh() && !k.defers(peers, true)
	if plan.Scheduled || k.takesPending(peers, plan) {
		err := k.refresh(ctx, plan)
		peers = k.exchange(ctx, true, err != nil)
	}
	return k.nextRound(peers)
}

// needsAll reports whether to poll all nodes. Only that shows whose turn it is, and whether one of them lists a source.
func (k *rounds) needsAll() bool {
	return k.mayRefresh() || k.used.Load() && k.Current() == nil || k.hasPending(vulnfeed.Plan{Complete: true})
}

func (k *rounds) releaseWithheld(ctx context.Context) {
	if k.withheld != nil && !k.mayExistElsewhere() {
		if k.Current() == nil {
			k.install(ctx, k.withheld)
		}
		k.withheld = nil
	}
}

// takesPending reports whether there is work between refreshes that this node should do now.
func (k *rounds) takesPending(peers []peer, plan vulnfeed.Plan) bool {
	return k.hasPending(plan) && k.pending.allowed() && (plan.Restarted || !k.defers(peers, false))
}

// nextRound updates the state after a round, and returns the delay until the next one.
func (k *rounds) nextRound(peers []peer) time.Duration {
	delay := work.Jitter(pollInterval, 0.2)
	switch {
	case k.hasPending(k.plan(peers)):
		delay = min(delay, max(time.Until(k.pending.at), minPendingRetry))
	case k.joining():
		delay = takeoverInterval
	default:
		k.pending = retry{}
	}
	switch {
	case !k.due():
		k.scheduled = retry{}
	case k.defers(peers, true):
		k.setLoadFailure(nil)
		return min(delay, takeoverInterval)
	case k.Current() != nil:
	case !k.Absent():
		k.setLoadFailure(errUnknown)
		return takeoverInterval
	default:
		k.setLoadFailure(failureOf(k.hasSources() || slices.ContainsFunc(peers, func(p peer) bool { return p.Value.GetHasSources() })))
	}
	return delay
}

// exchange sends this node's state to other nodes, and copies a newer snapshot from them.
func (k *Updater) exchange(ctx context.Context, all, failed bool) []peer {
	req := &ringmodv1.GetVulnDBRequest{Version: versionOf(k.baseline()), Used: k.used.Load(), Failed: failed}
	peers := k.cfg.sync(ctx, &k.replica, k.cfg.choose(all), req, hasSnapshot, func(s *vulndb.Snapshot) bool { return k.install(ctx, s) })
	if slices.ContainsFunc(peers, func(p peer) bool { return p.Value.GetUsed() }) {
		k.used.Store(true)
	}
	return peers
}

// plan returns the sources of the other nodes. Those of a node that does not respond, or that runs an
// older release, are unknown.
func (k *rounds) plan(peers []peer) vulnfeed.Plan {
	plan := vulnfeed.Plan{Complete: !k.joining(), Restarted: k.restarted()}
	for _, id := range k.cfg.Members() {
		switch i := slices.IndexFunc(peers, func(p peer) bool { return p.ID == id }); {
		case i >= 0 && len(peers[i].Value.GetSources()) > 0:
			plan.Others = append(plan.Others, peers[i].Value.GetSources())
		case i < 0 || unresponsive(peers[i]) || peers[i].Value.GetHasSources():
			plan.Complete = false
		}
	}
	return plan
}

// due reports whether the cluster should read all sources.
func (k *Updater) due() bool {
	s := k.baseline()
	return k.used.Load() && (s == nil || time.Since(s.Meta().Checked) >= k.cfg.Interval)
}

// restarted reports whether the files were last read before the node started, and no refresh is due.
func (k *rounds) restarted() bool {
	return !k.reread && !k.due() && !k.baseline().Meta().Checked.After(k.started)
}

func (k *rounds) mayRefresh() bool { return k.hasSources() && k.due() && k.scheduled.allowed() }

// defers reports whether another node is reading its sources, or comes before this one. Nodes take turns
// in the order of their IDs, and those that have failed go last. Work that is not scheduled is left
// only to a node with the same sources.
func (k *Updater) defers(peers []peer, scheduled bool) bool {
	last := !k.hasSources() || k.failed.Load()
	return slices.ContainsFunc(peers, func(p peer) bool {
		ready := p.Value.GetHasSources() && !p.Value.GetFailed() && (scheduled || slices.Equal(p.Value.GetSources(), k.cfg.Feed.Keys()))
		return p.Err == nil && (p.Value.GetFetching() || ready && (last || p.ID < k.cfg.Self))
	})
}

func (k *rounds) refresh(ctx context.Context, plan vulnfeed.Plan) error {
	k.reread = k.reread || !k.joining() && (plan.Scheduled || plan.Restarted)
	k.fetching.Store(true)
	defer k.fetching.Store(false)
	k.setLoadFailure(nil)
	err := k.fetch(ctx, plan)
	k.failed.Store(err != nil || k.cfg.Reluctant)
	k.pending.postpone(work.Backoff{Min: minPendingRetry, Max: maxPendingRetry})
	if err != nil && ctx.Err() == nil {
		if plan.Scheduled {
			k.scheduled.postpone(work.Backoff{Min: minRetry, Max: k.cfg.Interval / 2})
		}
		k.failures.Inc()
		k.cfg.Logger.WarnContext(ctx, "cannot refresh the vulnerability database", "err", err)
	}
	return err
}

func (k *rounds) fetch(ctx context.Context, plan vulnfeed.Plan) (err error) {
	defer work.Recover(ctx, k.cfg.Logger, "refreshing the vulnerability database", &err)
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	s, err := k.cfg.Feed.Fetch(ctx, k.baseline(), plan)
	switch {
	case s == nil:
		return err
	case inFuture(s.Meta()):
		return errFuture
	case slices.ContainsFunc(s.Databases(), isUnread) && k.mayExistElsewhere():
		// Gateways would enforce this snapshot, and serve the malware that the missing source lists.
		k.withheld = s
		return err
	}
	if k.install(ctx, s); err == nil && plan.Scheduled && k.due() {
		return errOlder
	}
	return err
}

// install makes s the current snapshot and stores it, unless it is not newer.
func (k *Updater) install(ctx context.Context, s *vulndb.Snapshot) bool {
	stored, _ := k.store(ctx, func(old *vulndb.Snapshot) (*vulndb.Snapshot, error) {
		if !k.accepts(s.Meta()) {
			return old, nil
		}
		return k.adopt(ctx, s, old), nil
	})
	return stored
}

// adopt adds this node's sources to s, so that no member takes a snapshot without them for complete.
func (k *Updater) adopt(ctx context.Context, s, old *vulndb.Snapshot) *vulndb.Snapshot {
	adopted, err := k.cfg.Feed.Adopt(s, old)
	if err != nil { // the old records do not fit, but a gap does
		adopted, err = k.cfg.Feed.Adopt(s, nil)
	}
	if err != nil {
		k.cfg.Logger.WarnContext(ctx, "cannot add this node's sources to the vulnerability database", "err", err)
		return s
	}
	return adopted
}

// store replaces the current snapshot with the result of next, unless that is the same or older.
func (k *Updater) store(ctx context.Context, next func(old *vulndb.Snapshot) (*vulndb.Snapshot, error)) (bool, error) {
	k.storeMu.Lock()
	defer k.storeMu.Unlock()
	old := k.baseline()
	s, err := next(old)
	if err != nil || s == old || !k.replace(s.Retain(old)) {
		return false, err
	}
	k.used.Store(true)
	k.file.save(ctx, k.Current())
	if m := k.Current().Meta(); old.Meta().Digest != m.Digest {
		k.cfg.Logger.InfoContext(ctx, "updated the vulnerability database", "sources", m.Sources, "modified", m.Modified, "records", m.Records, "skipped", m.Skipped)
	}
	return true, nil
}
