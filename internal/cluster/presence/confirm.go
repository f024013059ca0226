package presence

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	confirmTimeout = 3 * time.Second       // together with the wait for a frozen node, within the command's default timeout
	confirmPoll    = 50 * time.Millisecond // doubles up to maxConfirmPoll
	maxConfirmPoll = 400 * time.Millisecond
)

// Confirmation lists the members that have confirmed a change, and those that have not.
type Confirmation struct {
	Nodes, SilentNodes       []string
	Gateways, SilentGateways []string
	Runs                     []*ringmodv1.GatewayRun   // of those gateways that check in
	Stopped                  []*ringmodv1.GatewayRun   // the other gateways, which need not confirm
	Reports                  *ringmodv1.StatusResponse // of those of Nodes that responded

	// The remaining fields are only for settings.
	Removed []*ringmodv1.RemovedMember // the members that may still accept revoked tokens behind a network partition
	Expired []*ringmodv1.GatewayRun    // the silent gateways that have stopped serving private modules
}

// confirm waits for the gateways that expected finds in the nodes' reports, and adds them to c.
// One has confirmed if has accepts its record on one of c.Nodes.
func (r *Registry) confirm(
	ctx context.Context, c *Confirmation, expected func(*ringmodv1.StatusResponse) []*ringmodv1.GatewayRun, has func(*ringmodv1.GatewayRun) bool,
) {
	limit := confirmTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	confirmed := make(map[uint64]bool)
	known := r.pull(context.WithoutCancel(ctx), []string{r.cfg.Peers.Self})
	for poll := confirmPoll; ; poll = min(2*poll, maxConfirmPoll) {
		latest := r.pull(ctx, c.Nodes)
		for _, m := range latest.GetMembers() {
			for _, g := range m.GetReport().GetGatewayRuns() {
				confirmed[g.GetBootId()] = confirmed[g.GetBootId()] || has(g)
			}
		}
		if len(latest.GetMembers()) >= len(known.GetMembers()) {
			known = latest
		}
		c.Gateways, c.SilentGateways = nil, nil
		c.Runs = expected(known)
		for _, g := range c.Runs {
			if confirmed[g.GetBootId()] {
				c.Gateways = append(c.Gateways, g.GetId())
			} else {
				c.SilentGateways = append(c.SilentGateways, g.GetId())
			}
		}
		if len(c.SilentGateways) == 0 || work.Sleep(ctx, poll) != nil {
			break
		}
	}
	c.Stopped, c.Reports = stoppedGateways(known), known
	addSilent(c, known, confirmed)
}

// addSilent adds the members that cannot confirm a change, because they are unknown, have yet to check in, or are locked out.
func addSilent(c *Confirmation, known *ringmodv1.StatusResponse, confirmed map[uint64]bool) {
	c.SilentNodes = append(UnmetSeeds(known), c.SilentNodes...)
	for _, g := range Gateways(known) {
		isNode := slices.Contains(c.Nodes, g.GetId()) || slices.Contains(c.SilentNodes, g.GetId())
		if _, checksIn := confirmed[g.GetBootId()]; !checksIn && !isNode && g.GetAge().AsDuration() < GatewayDownAfter {
			c.SilentGateways = append(c.SilentGateways, g.GetId())
		}
	}
	for _, peer := range Rejections(known) {
		if peer.GetRole() != ringmodv1.Role_ROLE_NODE && !slices.Contains(c.Gateways, peer.GetPeer()) {
			c.SilentGateways = append(c.SilentGateways, peer.GetPeer())
		}
	}
	c.SilentGateways = slices.Compact(slices.Sorted(slices.Values(c.SilentGateways)))
}
