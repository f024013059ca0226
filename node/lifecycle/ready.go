package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	minConfirmations = 2 // number of other nodes that must list this one as active before it is ready
	maxQueried       = 8 // maximum number of nodes whose member tables are requested in one check
	queryTimeout     = time.Second

	// gossipDelay is how long a node waits after other nodes list it as active, so that gossip also
	// reaches the remaining members, including gateways, which cannot be queried.
	gossipDelay = 2 * time.Second
)

// Ready returns nil if a rollout may continue with the next node, or else the reason to wait.
func (l *Life) Ready() error {
	if state := l.cfg.Membership.Entry().State; state != ring.Active {
		if err := l.JoinError(); err != nil && state == ring.Joining {
			return fmt.Errorf("the node cannot join the cluster: %w", err)
		}
		return l.progressError(state)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.notReady
}

func (l *Life) updateReadiness(ctx context.Context) {
	l.mu.Lock()
	prev := l.notReady
	l.mu.Unlock()
	if prev == nil {
		return
	}
	reason := l.check(ctx)
	if ctx.Err() != nil {
		return
	}
	if reason != nil && l.sinceAdmitted() >= readyTimeout {
		l.log.WarnContext(ctx, "readiness checks timed out, reporting ready anyway: check 'ringmod status' before restarting another node", "err", reason)
		reason = nil
	}
	l.mu.Lock()
	l.notReady = reason
	l.mu.Unlock()
	if reason != nil {
		l.requestCompare()
		return
	}
	l.log.InfoContext(ctx, "ready", "duration_ms", time.Since(l.started).Milliseconds())
	l.cfg.OnReady(true)
}

// check returns the reason why an active node is not ready, or nil.
func (l *Life) check(ctx context.Context) error {
	if !l.metCluster() {
		if time.Since(l.started) < seedTimeout {
			return errors.New("no node in --join has responded yet")
		}
		return nil
	}
	if !l.viewIsCurrent() {
		return errors.New("the view is being built")
	}
	if !l.confirmedAt.IsZero() { // confirming transfers whole member tables, so repeat it only as the last check
		if err := l.checkProgress(); err != nil {
			return err
		}
	}
	switch confirmed, wanted := l.confirmations(ctx); {
	case confirmed < wanted:
		l.confirmedAt = time.Time{}
		return fmt.Errorf("%d other nodes list this node as active, need %d", confirmed, wanted)
	case wanted > 0 && l.confirmedAt.IsZero():
		l.confirmedAt = time.Now()
	}
	return l.checkProgress()
}

// checkProgress returns an error while gossip or replication is still in progress.
func (l *Life) checkProgress() error {
	if !l.confirmedAt.IsZero() && time.Since(l.confirmedAt) < gossipDelay {
		return errors.New("waiting for gossip to reach the other members")
	}
	if l.cfg.Copies == nil {
		return nil
	}
	p, known := l.cfg.Copies.Progress()
	switch {
	case !known:
		return errors.New("the first anti-entropy round has not finished")
	case p.Partitions*1000 > l.partitions()*readyMissingPerMille:
		return fmt.Errorf("%d bytes in %d partitions are not yet replicated to this node", p.Missing, p.Partitions)
	}
	return nil
}

// partitions counts the partitions that this node owns once all joins and drains have finished.
func (l *Life) partitions() int {
	view, n := l.cfg.Membership.View(), 0
	self, _ := view.Find(l.self)
	for p := range ring.Partition(ring.Partitions) {
		if slices.Contains(view.Next().Replicas(l.region, p), self) {
			n++
		}
	}
	return n
}

// confirmations returns how many other nodes list this one as active, and how many are required.
func (l *Life) confirmations(ctx context.Context) (seen, wanted int) {
	own := l.cfg.Membership.Entry()
	var ids []string
	for _, s := range l.cfg.Membership.Members() {
		if s.Entry.ID != l.self && s.Up && s.Entry.Role == ring.Node && s.Entry.Addr != "" {
			ids = append(ids, s.Entry.ID)
		}
	}
	wanted = min(minConfirmations, len(ids))
	for r := range l.views(ctx, ids) {
		if r.Err != nil {
			l.log.DebugContext(ctx, "failed to fetch view from member", "peer", r.ID, "err", r.Err)
		} else if isActiveIn(r.Value.GetView(), own) {
			seen++
		}
		if seen == wanted {
			break
		}
	}
	return seen, wanted
}

// views requests the member tables of a random sample of the given nodes. It reorders ids.
func (l *Life) views(ctx context.Context, ids []string) iter.Seq[fanout.Result[*ringmodv1.GetViewResponse]] {
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return fanout.Stream(ctx, ids[:min(maxQueried, len(ids))], fanout.Call[*ringmodv1.GetViewResponse]{
		Conns: l.cfg.Conns, Timeout: queryTimeout, Logger: l.log,
		Remote: fanout.Unary(ringmodv1.NewClusterServiceClient, ringmodv1.ClusterServiceClient.GetView, &ringmodv1.GetViewRequest{}),
	})
}

func isActiveIn(view *ringmodv1.View, own ring.Member) bool {
	return slices.ContainsFunc(view.GetMembers(), func(m *ringmodv1.Member) bool {
		return m.GetId() == own.ID && fmt.Sprintf("%016x", m.GetBootId()) == own.Boot && m.GetState() == ringmodv1.MemberState_MEMBER_STATE_ACTIVE
	})
}
