package daemon

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/health"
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
			Id: m.Entry.ID, Region: m.Entry.Region, Role: ringmodv1.Role(m.Entry.Role), State: ringmodv1.MemberState(m.Entry.State),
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
	healthTTL      = 10 * time.Second // limits the load that page views put on nodes
	statusTimeout  = 3 * time.Second  // per node, which itself waits 2 seconds for the others
	statusAttempts = 2
)

// cachedHealth is the cluster's health as last shown on the gateway's page.
type cachedHealth struct {
	mu     sync.Mutex
	at     time.Time
	result *ringmodv1.Health
}

// pageHealth returns the cluster's health without details that only operators may see.
func (g *gatewayRole) pageHealth(ctx context.Context) *ringmodv1.Health {
	g.health.mu.Lock()
	defer g.health.mu.Unlock()
	if time.Since(g.health.at) >= healthTTL {
		g.health.result, g.health.at = health.JudgeForAll(g.clusterStatus(context.WithoutCancel(ctx)), time.Now()), time.Now()
	}
	return g.health.result
}

// clusterStatus requests the status from the nearest node. If none responds, it returns the local status.
func (g *gatewayRole) clusterStatus(ctx context.Context) *ringmodv1.StatusResponse {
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
	status, err := fanout.Any(ctx, ids[:min(len(ids), statusAttempts)], call)
	if err != nil {
		return g.localStatus()
	}
	return status
}
