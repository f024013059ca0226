package vulnsync

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	followInterval = 15 * time.Second
	// catchUpInterval replaces followInterval while the copy lacks a source, or may be missing only
	// because a node has not responded.
	catchUpInterval = 2 * time.Second
)

// Follower keeps a gateway's copy of the database in memory and, after Persist, in a file.
type Follower struct {
	replica

	cluster Cluster
	file    snapshotFile
	needed  func() bool // nil without a file
	// Until caughtUp opens, a restored copy is withheld, because a node may have a newer one.
	caughtUp *work.Latch
}

// NewFollower returns a Follower that loads nothing until the first call of Snapshot.
func NewFollower(c Cluster) *Follower {
	f := &Follower{replica: replica{wake: work.NewSignal()}, cluster: c, caughtUp: work.NewLatch()}
	f.caughtUp.Open()
	return f
}

// Absent reports whether every node, including those that are down now, has said that it has no snapshot.
func (f *Follower) Absent() bool { return f.absent.Load() && f.current.Load() == nil }

// Disabled reports whether every node has said that it has --vulndb off.
func (f *Follower) Disabled() bool { return f.off.Load() }

// Notice asks a node that is new or has returned for its status, and catches up with it if the
// database is in use.
func (f *Follower) Notice(ctx context.Context, id string) error {
	peers := f.cluster.poll(ctx, []string{id}, &ringmodv1.GetVulnDBRequest{}, nil)
	f.note(peers, f.cluster.Members())
	if unresponsive(peers[0]) {
		return peers[0].Err
	}
	if f.used.Load() {
		f.wake.Notify()
	}
	return nil
}

// Run follows the nodes until ctx ends.
func (f *Follower) Run(ctx context.Context) error {
	if f.caughtUp.IsOpen() {
		work.Await(ctx, f.wake)
	}
	defer time.AfterFunc(catchUpWait, f.caughtUp.Open).Stop()
	passes := task.Periodic(ctx, "vulndb")
	for polls := 0; ctx.Err() == nil; polls++ {
		var delay time.Duration
		switch loading := f.follow(ctx); {
		case loading:
			delay = loadingDelay(polls)
		case f.current.Load() == nil && !f.Absent() || slices.ContainsFunc(f.current.Load().Databases(), isUnread):
			delay, polls = work.Jitter(catchUpInterval, 0.2), -1
		default:
			delay, polls = work.Jitter(followInterval, 0.2), -1
		}
		if f.loadFailure() == nil {
			passes.Succeeded()
		}
		f.save(ctx)
		work.AwaitFor(ctx, f.wake, delay)
	}
	return nil
}

// addUnreadSources adds a gap to the copy for each source that it lacks, if the nodes that list the
// source have lost their snapshot and so cannot add it.
func (f *Follower) addUnreadSources(peers []peer) {
	s := f.current.Load()
	databases := slices.Clone(s.Databases())
	if slices.ContainsFunc(peers, hasSnapshot) || databases[0].Source().Key == "" { // an import has no keys
		return
	}
	for _, p := range peers {
		for _, key := range p.Value.GetSources() {
			if !slices.ContainsFunc(databases, func(d *vulndb.Database) bool { return d.Source().Key == key }) {
				databases = append(databases, new(vulndb.Database).WithSource(vulndb.Source{Name: key, Key: key, Unread: true}))
			}
		}
	}
	if m := s.Meta(); len(databases) > len(m.Sources) {
		if next, err := vulndb.Supersede(m, m.Checked, databases); err == nil { // parts without records always fit
			f.replace(next)
		}
	}
}

// install makes s the copy unless it is not newer, and keeps the records of the sources that s lacks.
func (f *Follower) install(s *vulndb.Snapshot) bool {
	result := s.Retain(f.current.Load())
	if !f.accepts(s.Meta()) || !f.replace(result) {
		return false
	}
	f.amended.Store(&amendment{original: s, result: result})
	return true
}

func isUnread(d *vulndb.Database) bool { return d.Source().Unread }

// follow copies a newer snapshot, and reports whether the first one is still loading.
func (f *Follower) follow(ctx context.Context) (loading bool) {
	enough := func(p peer) bool { return hasSnapshot(p) || p.Value.GetLoading() }
	peers := f.cluster.sync(ctx, &f.replica, f.cluster.choose(f.Current() == nil), &ringmodv1.GetVulnDBRequest{Used: true}, enough, f.install)
	var enabled, offered, hasSources bool
	for _, p := range peers {
		if p.Err == nil {
			enabled = true
			offered = offered || hasSnapshot(p)
			hasSources = hasSources || p.Value.GetHasSources()
			loading = loading || p.Value.GetLoading()
		}
	}
	if offered || f.Disabled() {
		defer f.caughtUp.Open()
	}
	switch {
	case f.Disabled():
		f.current.Store(nil)
		f.setLoadFailure(vulndb.ErrDisabled)
	case f.current.Load() != nil:
		f.addUnreadSources(peers)
	case loading:
		f.setLoadFailure(nil)
		return true
	case enabled && f.Absent():
		f.setLoadFailure(failureOf(hasSources))
	case enabled:
		f.setLoadFailure(errUnknown)
	default:
		f.setLoadFailure(errNoNode)
	}
	return false
}
