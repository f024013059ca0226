package lifecycle

import (
	"context"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/ring"
)

// Once a process has run for 15 s, anti-entropy ignores unreachable nodes. A node that was cut off
// from the cluster for longer than lateAdmission may therefore wrongly appear to have all its data,
// so after it connects, it waits recompareDelay for a new anti-entropy round.
const (
	lateAdmission  = 10 * time.Second
	recompareDelay = 2 * compareInterval
)

// admission tracks whether a Joining node can reach the cluster.
type admission struct {
	blockedFor time.Duration // time from startup until the cluster was last found unreachable; used only by Run
	reached    bool          // a node with data has responded over gRPC; used only by Run
	err        error         // why no node with data has responded yet; guarded by Life.mu
}

// JoinError returns the reason why the node cannot reach its cluster, or nil.
func (l *Life) JoinError() error {
	if err := l.cfg.Membership.JoinError(); err != nil || l.cfg.Membership.Entry().State != ring.Joining {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.admission.err
}

func (l *Life) sinceAdmitted() time.Duration { return time.Since(l.started) - l.admission.blockedFor }

// admitted reports whether a Joining node can reach the cluster and can trust Copies.Progress.
func (l *Life) admitted(ctx context.Context) bool {
	if l.cfg.Membership.JoinError() != nil || !l.reachSource(ctx) {
		l.admission.blockedFor = time.Since(l.started)
		return false
	}
	if l.admission.blockedFor > lateAdmission && l.sinceAdmitted() < recompareDelay && len(l.sources()) > 0 {
		l.requestCompare()
		return false
	}
	return true
}

// sources returns the region's other nodes that are up and have data (Active or Leaving).
func (l *Life) sources() (ids []string) {
	for _, s := range l.cfg.Membership.Members() {
		if e := s.Entry; s.Up && e.ID != l.self && e.Role == ring.Node && e.Region == l.region && (e.State == ring.Active || e.State == ring.Leaving) {
			ids = append(ids, e.ID)
		}
	}
	return ids
}

// reachSource reports whether a node in l.sources has responded over gRPC, or there is no such
// node. Gossip uses another port and no certificates, so it does not prove that replication works.
func (l *Life) reachSource(ctx context.Context) bool {
	if l.admission.reached {
		return true
	}
	var err error
	for r := range l.views(ctx, l.sources()) {
		if r.Err == nil {
			l.admission.reached, err = true, nil
			break
		}
		err = fmt.Errorf("no node of region %s responds on its --grpc-addr (check firewalls and certificates): %s: %w", l.region, r.ID, r.Err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.admission.err = err
	return err == nil
}
