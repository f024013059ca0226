package daemon

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/health"
	"github.com/ringmod/ringmod/internal/webui/cluster"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// localStatus describes the cluster without contacting other members.
func (p *Process) localStatus() *ringmodv1.StatusResponse {
	view := p.members.View()
	r := &ringmodv1.StatusResponse{MemberId: p.ID, Regions: admin.Regions(view, p.isUp), View: &ringmodv1.View{
		Spec: &ringmodv1.RingSpec{Partitions: ring.Partitions, Replicas: uint32(view.Spec().Replicas)}, ViewDigest: view.Digest(), ViewSeq: view.Seq(),
	}}
	own := &ringmodv1.MemberStatus{
		Member: &ringmodv1.Member{Id: p.ID, Region: p.Region, Role: ringmodv1.Role_ROLE_GATEWAY, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE}, Up: true,
	}
	for _, m := range p.members.Members() {
		s := &ringmodv1.MemberStatus{Up: p.isUp(m.Entry.ID), Since: durationpb.New(time.Since(m.Since)), Member: &ringmodv1.Member{
			Id: m.Entry.ID, Region: m.Entry.Region, Zone: m.Entry.Zone, Role: ringmodv1.Role(m.Entry.Role), State: ringmodv1.MemberState(m.Entry.State),
			SpecHash: m.Entry.Spec, ReadOnly: m.Entry.ReadOnly,
		}}
		if r.Members = append(r.Members, s); m.Entry.ID == p.ID {
			own = s
		}
	}
	if own.GetSince() == nil { // a gateway that follows a node
		r.Members = append(r.Members, own)
	}
	own.Report = p.report()
	return r
}

// isUp reports whether a member can be reached; this one always can.
func (p *Process) isUp(id string) bool { return id == p.ID || p.members.Up(id) }

// report describes this process.
func (p *Process) report() *ringmodv1.MemberReport {
	if p.NodeRole != nil {
		return p.NodeRole.reporter.Report()
	}
	view := p.members.View()
	return &ringmodv1.MemberReport{ViewDigest: view.Digest(), ViewSeq: view.Seq(), Gateways: []*ringmodv1.GatewayReport{p.gateway.reporter.Now()}}
}

const (
	statusTTL      = 2 * time.Second         // limits the load that page views put on nodes
	statusMaxAge   = 10 * time.Second        // until then, an expired status is used if its refresh is slow
	refreshWait    = 300 * time.Millisecond  // for a refresh, if the expired status can be used
	firstWait      = 2500 * time.Millisecond // for a refresh otherwise
	homeWait       = time.Second             // for the home page, which load balancers probe
	statusTimeout  = 3 * time.Second         // per node, which itself waits 2 seconds for the others
	statusDeadline = 7 * time.Second         // for all attempts
)

// cachedHealth shares one status request among all page views.
type cachedHealth struct {
	mu      sync.Mutex
	latest  cluster.Status
	pending chan struct{} // closed when the running request ends; nil if there is none
}

// get returns a recent status, and calls fetch if it has expired. It reports false if fetch is
// slow and there is no recent status. The request then continues for later callers.
func (c *cachedHealth) get(ctx context.Context, fetch func(context.Context) cluster.Status) (cluster.Status, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	age := time.Since(c.latest.Time)
	if age < statusTTL {
		return c.latest, true
	}
	if c.pending == nil {
		c.pending = make(chan struct{})
		go c.refresh(context.WithoutCancel(ctx), fetch)
	}
	done, wait := c.pending, firstWait
	if age < statusMaxAge-refreshWait {
		wait = refreshWait
	}
	c.mu.Unlock()
	select {
	case <-done:
	case <-time.After(wait):
	case <-ctx.Done():
	}
	c.mu.Lock()
	return c.latest, time.Since(c.latest.Time) <= statusMaxAge
}

func (c *cachedHealth) refresh(ctx context.Context, fetch func(context.Context) cluster.Status) {
	status := fetch(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.pending)
	c.latest, c.pending = status, nil
}

// pageStatus returns the cluster's status for the web UI.
func (g *gatewayRole) pageStatus(ctx context.Context) cluster.Status {
	if status, ok := g.health.get(ctx, g.clusterStatus); ok {
		return status
	}
	return g.fallbackStatus()
}

// pageHealth returns the cluster's health without details that only operators may see.
func (g *gatewayRole) pageHealth(ctx context.Context) *ringmodv1.Health {
	ctx, cancel := context.WithTimeout(ctx, homeWait)
	defer cancel()
	status := g.pageStatus(ctx)
	return health.JudgeForAll(status.Response, status.Time)
}

// fallbackStatus returns what the gateway knows without a response from a node.
func (g *gatewayRole) fallbackStatus() cluster.Status {
	return cluster.Status{Response: g.localStatus(), Time: time.Now(), Local: true}
}

// markNodesDown changes r to say that no node is up.
func markNodesDown(r *ringmodv1.StatusResponse, view *ring.View) {
	r.Regions = admin.Regions(view, func(string) bool { return false })
	for _, m := range r.GetMembers() {
		if m.GetUp() && m.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE {
			m.Up, m.Since = false, nil
		}
	}
}

// clusterStatus requests the status from the nearest node. If none responds, it returns the local status.
func (g *gatewayRole) clusterStatus(ctx context.Context) cluster.Status {
	ids := g.otherNodes(true)
	call := fanout.Call[*ringmodv1.StatusResponse]{
		Conns: g.conns, Timeout: statusTimeout, Logger: g.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.StatusResponse, error) {
			return ringmodv1.NewAdminServiceClient(conn).Status(ctx, &ringmodv1.StatusRequest{})
		},
	}
	if g.local != nil {
		ids, call.Self = []string{g.ID}, g.ID
		call.Local = func(ctx context.Context) (*ringmodv1.StatusResponse, error) {
			return g.local.operator.Status(ctx, &ringmodv1.StatusRequest{})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, statusDeadline)
	defer cancel()
	response, err := fanout.Any(ctx, ids, call)
	if err == nil {
		return cluster.Status{Response: response, Time: time.Now()}
	}
	status := g.fallbackStatus()
	if g.local == nil && ctx.Err() == nil {
		// Every node failed. Gossip can take much longer to detect that.
		markNodesDown(status.Response, g.members.View())
	}
	return status
}
