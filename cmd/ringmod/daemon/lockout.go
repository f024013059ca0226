package daemon

import (
	"context"
	"fmt"

	"github.com/ringmod/ringmod/internal/controlplane/lockout"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// errLockedOut is for unauthenticated clients, to which the cause would reveal the names of nodes.
var errLockedOut = fmt.Errorf("%w: check its key or certificate and its clock; its log has the cause", identity.ErrLockedOut)

// watchLockout adds the tasks that keep p.lockout current.
func (p *Process) watchLockout() {
	if p.NodeRole == nil {
		evidence := lockout.Gateway{Rejections: p.creds.Rejections, Contact: p.state.Contact, Ready: p.gateway.nodes.cluster.Ready}
		p.run("lockout-check", func(ctx context.Context) error { return p.lockout.WatchGateway(ctx, evidence, p.log) })
		return
	}
	evidence := lockout.Node{Rejections: p.creds.Rejections, Others: p.peers.Others, Up: p.members.Up, JoinError: p.Membership.JoinError}
	p.run("lockout-check", func(ctx context.Context) error { return p.lockout.WatchNode(ctx, evidence, p.log) })
	p.run("down-node-probe", func(ctx context.Context) error { return evidence.ProbeDownNodes(ctx, p.conns) })
}
