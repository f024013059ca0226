package vulnsync

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const followInterval = 15 * time.Second

// Follower keeps a gateway's copy of the database in memory.
type Follower struct {
	replica

	cluster Cluster
}

// NewFollower returns a Follower that sends no request until the first call of Snapshot.
func NewFollower(c Cluster) *Follower {
	return &Follower{replica: replica{wake: work.NewSignal()}, cluster: c}
}

// Run follows the nodes until ctx ends.
func (f *Follower) Run(ctx context.Context) error {
	select {
	case <-f.wake:
	case <-ctx.Done():
	}
	for polls := 0; ctx.Err() == nil; {
		delay := work.Jitter(followInterval, 0.2)
		if f.follow(ctx) {
			delay = loadingDelay(polls)
			polls++
		} else {
			polls = 0
		}
		f.sleep(ctx, delay)
	}
	return nil
}

// follow copies a newer snapshot, and reports whether the first one is still loading.
func (f *Follower) follow(ctx context.Context) (loading bool) {
	peers := f.cluster.poll(ctx, f.Current() == nil, &ringmodv1.GetVulnDBRequest{Used: true})
	f.cluster.pull(ctx, &f.replica, peers, f.replace)
	var enabled, hasSources bool
	for _, p := range peers {
		if p.Err == nil {
			enabled = true
			hasSources = hasSources || p.Value.GetHasSources()
			loading = loading || p.Value.GetLoading()
		}
	}
	if len(peers) > 0 {
		f.noteAbsence(peers)
	}
	switch {
	case allDisabled(peers):
		f.current.Store(nil)
		f.absent.Store(true)
		f.setLoadFailure(vulndb.ErrDisabled)
	case f.Current() != nil:
	case loading:
		f.setLoadFailure(nil)
		return true
	case enabled:
		f.setLoadFailure(failureOf(hasSources))
	default:
		f.setLoadFailure(errNoNode)
	}
	return false
}

func allDisabled(peers []peer) bool {
	for _, p := range peers {
		if status.Code(p.Err) != codes.FailedPrecondition {
			return false
		}
	}
	return len(peers) > 0
}
