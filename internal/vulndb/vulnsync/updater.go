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
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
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
	Eager     bool          // the node loads the database without waiting for its first use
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
	u := &Updater{replica: replica{wake: work.NewSignal()}, cfg: cfg, started: time.Now(), file: snapshotFile{path: cfg.File, log: cfg.Logger}}
	u.registerMetrics()
	u.failed.Store(cfg.Reluctant)
	if !cfg.Disabled {
		u.load()
	}
	return u
}

// Snapshot returns the snapshot. The first call in a cluster starts loading it, and calls wait up to
// 30 s for that. Errors wrap [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (u *Updater) Snapshot(ctx context.Context) (*vulndb.Snapshot, error) {
	if u.cfg.Disabled {
		return nil, vulndb.ErrDisabled
	}
	return u.replica.Snapshot(ctx)
}

// Absent reports whether no node has a snapshot, by the last response of each.
func (u *Updater) Absent() bool {
	return u.cfg.Disabled || u.Current() == nil && !u.joining() && (u.absent.Load() || len(u.cfg.Members()) == 0)
}

// Disabled reports whether the node has --vulndb off.
func (u *Updater) Disabled() bool { return u.cfg.Disabled }

// Notice makes the node catch up with one that is new or has returned. It starts a round, which polls
// all nodes, unless that node has the same sources and no newer snapshot, and no work is pending.
func (u *Updater) Notice(ctx context.Context, id string) error {
	if !u.used.Load() {
		return nil
	}
	if own := u.baseline(); own != nil && !u.cfg.Feed.Pending(own, vulnfeed.Plan{Complete: true}) {
		p := u.cfg.poll(ctx, []string{id}, &ringmodv1.GetVulnDBRequest{Version: versionOf(own), Used: true}, nil)[0]
		newer := hasSnapshot(p) && u.accepts(metaOf(p.Value.GetVersion()))
		if p.Err == nil && !newer && slices.Equal(p.Value.GetSources(), u.cfg.Feed.Keys()) {
			return nil
		}
	}
	u.wake.Notify()
	return nil
}

// joining reports whether there may be nodes that this one does not know.
func (u *Updater) joining() bool {
	alone := u.cfg.Seeded && time.Since(u.started) < joinWait && !u.metNodes.Load()
	if alone && len(u.cfg.Members()) > 0 {
		u.metNodes.Store(true)
		alone = false
	}
	return alone || u.cfg.JoinError != nil && u.cfg.JoinError() != nil
}

// mayExistElsewhere reports whether this node lacks a snapshot, and a known node has not said the same.
func (u *Updater) mayExistElsewhere() bool {
	return u.Current() == nil && !u.absent.Load() && len(u.cfg.Members()) > 0
}

func (u *Updater) hasSources() bool { return len(u.cfg.Feed.Keys()) > 0 }

func (u *Updater) hasPending(plan vulnfeed.Plan) bool { return u.cfg.Feed.Pending(u.baseline(), plan) }

// Run keeps the snapshot up to date until ctx ends.
func (u *Updater) Run(ctx context.Context) error {
	if u.cfg.Disabled {
		return nil
	}
	r := &rounds{Updater: u}
	if u.hasPending(vulnfeed.Plan{Complete: true, Restarted: r.restarted()}) {
		u.wake.Notify() // --vulndb or its files may have changed
	}
	// The first delay lets a restarted node find its peers, which may have refreshed already.
	passes := task.Periodic(ctx, "vulndb")
	for delay := takeoverInterval; ; {
		woken := work.AwaitFor(ctx, u.wake, delay)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the node has stopped
		}
		delay = r.round(ctx, woken)
		if u.loadFailure() == nil && (u.cfg.Reluctant || !u.failed.Load()) {
			passes.Succeeded()
		}
	}
}

// round catches up with other nodes, and reads the sources if that is due and this node's turn. It
// returns the delay until the next round.
func (rs *rounds) round(ctx context.Context, woken bool) time.Duration {
	all := woken || rs.needsAll()
	peers := rs.exchange(ctx, all, false)
	rs.releaseWithheld(ctx)
	if rs.used.Load() {
		rs.save(ctx)
	}
	switch {
	case !all && rs.needsAll():
		return 0
	case rs.mayRefresh() && len(peers) < len(rs.cfg.Nodes()): // a node came up during the poll
		return takeoverInterval
	}
	plan := rs.plan(peers)
	plan.Scheduled = rs.mayRefresh() && !rs.defers(peers, true)
	if plan.Scheduled || rs.takesPending(peers, plan) {
		err := rs.refresh(ctx, plan)
		peers = rs.exchange(ctx, true, err != nil)
	}
	return rs.nextRound(peers)
}

// needsAll reports whether to poll all nodes. Only that shows whose turn it is, and whether one of them lists a source.
func (rs *rounds) needsAll() bool {
	return rs.mayRefresh() || rs.used.Load() && rs.Current() == nil || rs.hasPending(vulnfeed.Plan{Complete: true})
}

func (rs *rounds) releaseWithheld(ctx context.Context) {
	if rs.withheld != nil && !rs.mayExistElsewhere() {
		if rs.Current() == nil {
			rs.install(ctx, rs.withheld)
		}
		rs.withheld = nil
	}
}

// takesPending reports whether there is work between refreshes that this node should do now.
func (rs *rounds) takesPending(peers []peer, plan vulnfeed.Plan) bool {
	return rs.hasPending(plan) && rs.pending.allowed() && (plan.Restarted || !rs.defers(peers, false))
}

// nextRound updates the state after a round, and returns the delay until the next one.
func (rs *rounds) nextRound(peers []peer) time.Duration {
	delay := work.Jitter(pollInterval, 0.2)
	switch {
	case rs.hasPending(rs.plan(peers)):
		delay = min(delay, max(time.Until(rs.pending.at), minPendingRetry))
	case rs.joining():
		delay = takeoverInterval
	default:
		rs.pending = retry{}
	}
	switch {
	case !rs.due():
		rs.scheduled = retry{}
	case rs.defers(peers, true):
		rs.setLoadFailure(nil)
		return min(delay, takeoverInterval)
	case rs.Current() != nil:
	case !rs.Absent():
		rs.setLoadFailure(errUnknown)
		return takeoverInterval
	default:
		rs.setLoadFailure(failureOf(rs.hasSources() || slices.ContainsFunc(peers, func(p peer) bool { return p.Value.GetHasSources() })))
	}
	return delay
}

// exchange sends this node's state to other nodes, and copies a newer snapshot from them.
func (u *Updater) exchange(ctx context.Context, all, failed bool) []peer {
	req := &ringmodv1.GetVulnDBRequest{Version: versionOf(u.baseline()), Used: u.used.Load(), Failed: failed}
	peers := u.cfg.sync(ctx, &u.replica, u.cfg.choose(all), req, hasSnapshot, func(s *vulndb.Snapshot) bool { return u.install(ctx, s) })
	if slices.ContainsFunc(peers, func(p peer) bool { return p.Value.GetUsed() }) {
		u.used.Store(true)
	}
	return peers
}

// plan returns the sources of the other nodes. Those of a node that does not respond are unknown.
func (rs *rounds) plan(peers []peer) vulnfeed.Plan {
	plan := vulnfeed.Plan{Complete: !rs.joining(), Restarted: rs.restarted()}
	for _, id := range rs.cfg.Members() {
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
func (u *Updater) due() bool {
	s := u.baseline()
	return u.used.Load() && (s == nil || time.Since(s.Meta().Checked) >= u.cfg.Interval)
}

// restarted reports whether the files were last read before the node started, and no refresh is due.
func (rs *rounds) restarted() bool {
	return !rs.reread && !rs.due() && !rs.baseline().Meta().Checked.After(rs.started)
}

func (rs *rounds) mayRefresh() bool { return rs.hasSources() && rs.due() && rs.scheduled.allowed() }

// defers reports whether another node is reading its sources, or comes before this one. Nodes take turns
// in the order of their IDs, and those that have failed go last. Work that is not scheduled is left
// only to a node with the same sources.
func (u *Updater) defers(peers []peer, scheduled bool) bool {
	last := !u.hasSources() || u.failed.Load()
	return slices.ContainsFunc(peers, func(p peer) bool {
		ready := p.Value.GetHasSources() && !p.Value.GetFailed() && (scheduled || slices.Equal(p.Value.GetSources(), u.cfg.Feed.Keys()))
		return p.Err == nil && (p.Value.GetFetching() || ready && (last || p.ID < u.cfg.Self))
	})
}

func (rs *rounds) refresh(ctx context.Context, plan vulnfeed.Plan) error {
	rs.reread = rs.reread || !rs.joining() && (plan.Scheduled || plan.Restarted)
	rs.fetching.Store(true)
	defer rs.fetching.Store(false)
	rs.setLoadFailure(nil)
	err := rs.fetch(ctx, plan)
	rs.failed.Store(err != nil || rs.cfg.Reluctant)
	rs.pending.postpone(work.Backoff{Min: minPendingRetry, Max: maxPendingRetry})
	if err != nil && ctx.Err() == nil {
		if plan.Scheduled {
			rs.scheduled.postpone(work.Backoff{Min: minRetry, Max: rs.cfg.Interval / 2})
		}
		rs.failures.Inc()
		rs.cfg.Logger.WarnContext(ctx, "cannot refresh the vulnerability database", "err", err)
	}
	return err
}

func (rs *rounds) fetch(ctx context.Context, plan vulnfeed.Plan) (err error) {
	defer work.Recover(ctx, rs.cfg.Logger, "refreshing the vulnerability database", &err)
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	s, err := rs.cfg.Feed.Fetch(ctx, rs.baseline(), plan)
	switch {
	case s == nil:
		return err
	case inFuture(s.Meta()):
		return errFuture
	case slices.ContainsFunc(s.Databases(), isUnread) && rs.mayExistElsewhere():
		// Gateways would enforce this snapshot, and serve the malware that the missing source lists.
		rs.withheld = s
		return err
	}
	rs.install(ctx, s)
	if err == nil && plan.Scheduled && rs.due() {
		return errOlder
	}
	return err
}

// install makes s the current snapshot and stores it, unless it is not newer.
func (u *Updater) install(ctx context.Context, s *vulndb.Snapshot) bool {
	stored, _ := u.store(ctx, func(old *vulndb.Snapshot) (*vulndb.Snapshot, error) {
		if !u.accepts(s.Meta()) {
			return old, nil
		}
		return u.adopt(ctx, s, old), nil
	})
	return stored
}

// adopt adds this node's sources to s, so that no member takes a snapshot without them for complete.
func (u *Updater) adopt(ctx context.Context, s, old *vulndb.Snapshot) *vulndb.Snapshot {
	adopted, err := u.cfg.Feed.Adopt(s, old)
	if err != nil { // the old records do not fit, but a gap does
		adopted, err = u.cfg.Feed.Adopt(s, nil)
	}
	if err != nil {
		u.cfg.Logger.WarnContext(ctx, "cannot add this node's sources to the vulnerability database", "err", err)
		return s
	}
	return adopted
}

// store replaces the current snapshot with the result of next, unless that is the same or older.
func (u *Updater) store(ctx context.Context, next func(old *vulndb.Snapshot) (*vulndb.Snapshot, error)) (bool, error) {
	u.storeMu.Lock()
	defer u.storeMu.Unlock()
	old := u.baseline()
	s, err := next(old)
	if err != nil || s == old || !u.replace(s.Retain(old)) {
		return false, err
	}
	u.used.Store(true)
	u.file.save(ctx, u.Current())
	if m := u.Current().Meta(); old.Meta().Digest != m.Digest {
		u.cfg.Logger.InfoContext(ctx, "updated the vulnerability database", "sources", m.Sources, "modified", m.Modified, "records", m.Records, "skipped", m.Skipped)
	}
	return true, nil
}
