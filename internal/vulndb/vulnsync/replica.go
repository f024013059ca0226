// Package vulnsync keeps the vulnerability database up to date on every member of a cluster.
//
// An [Updater] runs on each node, and a [Follower] on each gateway without a node. Both are idle until
// the database is first used.
//
// Members poll a few random nodes for a newer snapshot. If there is none, the first node in the order of IDs reads
// the sources, so that the cluster downloads them once.
//
// An outage must not silently disable vulnerability rules. A member therefore concludes that there is no database,
// or drops the part of a removed source, only if every node has confirmed that. Nor does a node create a first
// snapshot that lacks a source while another node may have one, because that source could list malware.
package vulnsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// loadWait limits how long a request waits for the first snapshot.
	loadWait = 30 * time.Second
	// failureTTL is how long requests reuse the result of a failed load.
	failureTTL = time.Second
	// maxSkew is how far in the future a snapshot may be dated.
	maxSkew = time.Hour
)

var (
	errLoading  = fmt.Errorf("%w: it is still loading (%w); try again in a minute", vulndb.ErrUnavailable, vulndb.ErrNeverRead)
	errNoNode   = fmt.Errorf("%w: no node that supports it is reachable; check 'ringmod status'", vulndb.ErrUnavailable)
	errUnknown  = fmt.Errorf("%w: the nodes that respond have none, and other nodes are down or have not been found; check 'ringmod status'", vulndb.ErrUnavailable)
	errSources  = fmt.Errorf("%w: %w; see the node logs", vulndb.ErrUnavailable, vulndb.ErrNeverRead)
	errNoSource = fmt.Errorf("%w: %w; import a bundle from 'ringmod export --with-vulndb'", vulndb.ErrUnavailable, vulndb.ErrNoSource)

	errFuture = errors.New("the vulnerability database is dated in the future; check the clocks of this node and of its source")
)

// replica is one member's copy of the database.
type replica struct {
	current atomic.Pointer[vulndb.Snapshot]
	amended atomic.Pointer[amendment]
	used    atomic.Bool
	absent  atomic.Bool // every other node has said that it has no snapshot
	off     atomic.Bool // every other node has said that it has --vulndb off
	wake    work.Signal // of the member's loop
	peeked  work.Memo[[]peer]

	changed   work.Broadcast // of current or failure
	mu        sync.Mutex
	failure   error // why no snapshot is expected; nil while one is
	failureAt time.Time
	said      map[string]peer // the last response of each other node
}

// amendment is a snapshot to which a gateway has added records. No node copies the result, so the
// original keeps its place in the order of snapshots.
type amendment struct{ original, result *vulndb.Snapshot }

// Current returns the snapshot, or nil. It does not block and does not count as use.
func (r *replica) Current() *vulndb.Snapshot { return r.current.Load() }

// note records the responses of a poll. Of the other nodes in members, one that does not respond keeps
// its last response, and one that has never responded may have a snapshot.
func (r *replica) note(peers []peer, members []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	said, absent, off := make(map[string]peer, len(members)), true, len(members) > 0
	for _, id := range members {
		p, known := r.said[id]
		if i := slices.IndexFunc(peers, func(p peer) bool { return p.ID == id && !unresponsive(p) }); i >= 0 {
			p, known = peers[i], true
		}
		if known {
			said[id] = p
		}
		absent, off = absent && known && !hasSnapshot(p) && !p.Value.GetJoining(), off && disabled(p)
	}
	r.said = said
	r.absent.Store(absent && len(members) > 0)
	r.off.Store(off)
}

func disabled(p peer) bool { return status.Code(p.Err) == codes.FailedPrecondition }

func unresponsive(p peer) bool {
	return p.Err != nil && !disabled(p)
}

// Snapshot returns the snapshot. The first call starts loading it, and calls wait up to 30 s for that.
// Errors wrap [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (r *replica) Snapshot(ctx context.Context) (*vulndb.Snapshot, error) {
	if s := r.Current(); s != nil {
		return s, nil
	}
	r.used.Store(true)
	r.mu.Lock()
	if time.Since(r.failureAt) > failureTTL {
		r.failure = nil
		r.wake.Notify()
	}
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, loadWait)
	defer cancel()
	for {
		changed := r.changed.Wait()
		err := r.loadFailure()
		if s := r.Current(); s != nil {
			return s, nil
		}
		if err != nil {
			return nil, err
		}
		if !work.Await(ctx, changed) {
			return nil, errLoading
		}
	}
}

func (r *replica) loadFailure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failure
}

// setLoadFailure records why no snapshot is expected, or with nil that one is.
func (r *replica) setLoadFailure(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = err
	if err != nil {
		r.failureAt = time.Now()
		r.changed.Notify()
	}
}

// baseline returns the snapshot that a replacement must be newer than. One that is dated in the
// future, because the clock was set back, is still served but blocks nothing.
func (r *replica) baseline() *vulndb.Snapshot {
	s := r.Current()
	if a := r.amended.Load(); a != nil && a.result == s {
		s = a.original
	}
	if s != nil && !inFuture(s.Meta()) {
		return s
	}
	return nil
}

// accepts reports whether a snapshot may replace the current one.
func (r *replica) accepts(m vulndb.Meta) bool {
	old := r.baseline()
	return !inFuture(m) && (old == nil || m.Newer(old.Meta()))
}

// replace makes s the current snapshot if it is acceptable, and reports whether it did.
func (r *replica) replace(s *vulndb.Snapshot) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.accepts(s.Meta()) {
		return false
	}
	r.current.Store(s)
	r.changed.Notify()
	return true
}

func inFuture(m vulndb.Meta) bool {
	limit := time.Now().Add(maxSkew)
	return m.Modified.After(limit) || m.Checked.After(limit)
}
