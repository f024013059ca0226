package revisions

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	recordTimeout  = 2 * time.Second
	catchUpTimeout = 3 * time.Second // without a response
)

// Changes returns the node's list of changes.
func (n *Node) Changes() *changelog.Log { return n.node.Changes }

// Record adds entries to the list of changes, and waits until this node and one other have saved them. A failure is only
// logged, and retried in the background. It uses at most half of the time that is left to the command in ctx.
func (n *Node) Record(ctx context.Context, changes ...*ringmodv1.Change) {
	timeout := recordTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	for _, c := range changes {
		changelog.Complete(c)
	}
	n.Changes().Add(changes...)
	defer n.resync.Notify()
	if err := n.Changes().Save(ctx); err != nil {
		n.cfg.Logger.WarnContext(ctx, "cannot save the list of changes", "err", err)
	}
	push := func(ctx context.Context, _ grpc.ClientConnInterface, id string) (saved bool, _ error) {
		resp, err := n.exchange(ctx, id, n.Changes().Offer(changes...))
		return resp.GetChanges() != nil && !resp.GetChanges().GetUnsaved(), err
	}
	for r := range fanout.Stream(ctx, n.cfg.Nodes(), fanout.Call[bool]{Remote: push, Logger: n.cfg.Logger}) {
		if r.Value {
			return
		}
	}
}

// exchangeChanges is like Exchange, and also compares the lists of changes.
func (n *Node) exchangeChanges(ctx context.Context, id string) error {
	progress := fanout.Progress(ctx)
	step := func(ours *ringmodv1.ChangeSync) (*ringmodv1.ChangeSync, error) {
		defer progress()
		resp, err := n.exchange(ctx, id, ours)
		return resp.GetChanges(), err
	}
	theirs, err := step(n.Changes().Offer())
	if err != nil {
		return err
	}
	return n.Changes().Sync(ctx, theirs, step)
}

// CatchUp exchanges settings and changes with all other nodes, and returns those that did not respond.
func (n *Node) CatchUp(ctx context.Context) (gaps []*ringmodv1.Gap) {
	call := fanout.Call[struct{}]{IdleTimeout: catchUpTimeout, Logger: n.cfg.Logger}
	call.Remote = func(ctx context.Context, _ grpc.ClientConnInterface, id string) (none struct{}, _ error) {
		if !n.node.Peers.Nodes.Usable(id) {
			return none, fanout.ErrNoNode
		}
		return none, n.exchangeChanges(ctx, id)
	}
	for _, r := range fanout.All(ctx, peersync.IDs(n.node.Peers.Others()), call) {
		if r.Err != nil {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: r.ID})
		}
	}
	return gaps
}

// Unrecorded returns inferred entries for the revisions that have none, because an older release applied them.
func (n *Node) Unrecorded() (changes []*ringmodv1.Change) {
	history := n.History()
	for _, r := range history {
		if len(n.Changes().Select(func(c *ringmodv1.Change) bool { return c.GetEvent() == r.GetId() }, changelog.Settings)) > 0 {
			continue
		}
		var before *revision
		earlier := History(sliceutil.Filter(history, func(e *revision) bool { return slices.Contains(r.GetReplaces(), e.GetId()) }))
		if len(earlier) > 0 || len(r.GetReplaces()) == 0 {
			before = earlier.Effective()
		}
		c := changelog.OfRevision(before, r)
		c.Id, c.Inferred, c.Actor = r.GetId(), true, identity.Named(r.GetOperator())
		changes = append(changes, c)
	}
	return changes
}
