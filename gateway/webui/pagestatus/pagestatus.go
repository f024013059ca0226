// Package pagestatus provides the cluster status that a gateway shows on its pages, and that members export as metrics.
package pagestatus

import (
	"context"
	"log/slog"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/clusterpage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	statusTTL      = 2 * time.Second         // how long a status is reused, which limits the load that page views put on nodes
	statusMaxAge   = 10 * time.Second        // up to this age, an expired status is used if its refresh is slow
	refreshWait    = 300 * time.Millisecond  // how long to wait for a refresh if the expired status is usable
	firstWait      = 2500 * time.Millisecond // how long to wait for a refresh if there is no usable status
	homeWait       = time.Second             // maximum wait for the status on the home page, which load balancers probe
	statusTimeout  = 3 * time.Second         // per node tried; that node waits up to 2 seconds for the other members
	statusDeadline = 7 * time.Second         // for all attempts
)

// Source provides the cluster's status. Concurrent page views share one request to a node.
type Source struct {
	Nodes func() []string // the nodes to try, in order
	Conns fanout.Conns
	// Local returns the status from the gateway's own view, without contacting a node.
	Local   func() *ringmodv1.StatusResponse
	View    func() *ring.View
	HasNode bool // this process has a node
	Logger  *slog.Logger

	recent recentStatus
}

// Status returns a recent status from a node, or else the local one.
func (s *Source) Status(ctx context.Context) clusterpage.Status {
	if status, ok := s.recent.get(ctx, s.fetchAll); ok {
		return status
	}
	return s.local()
}

// Health returns the cluster's health, omitting the details that only operators may see.
func (s *Source) Health(ctx context.Context) *ringmodv1.Health {
	ctx, cancel := context.WithTimeout(ctx, homeWait)
	defer cancel()
	status := s.Status(ctx)
	return health.JudgePublic(status.Response, status.Time)
}

func (s *Source) local() clusterpage.Status {
	return clusterpage.Status{Response: s.Local(), Time: time.Now(), Local: true}
}

// HealthForScrape is like Health, but waits as long as a node may need, and transfers only the verdict.
// Members that try the nodes in the same order share one survey.
func (s *Source) HealthForScrape(ctx context.Context) *ringmodv1.Health {
	status := s.fetch(ctx, &ringmodv1.StatusRequest{HealthOnly: true})
	if len(status.Response.GetMembers()) > 0 { // it is local
		return health.JudgePublic(status.Response, status.Time)
	}
	return status.Response.GetHealth()
}

func (s *Source) fetchAll(ctx context.Context) clusterpage.Status {
	return s.fetch(ctx, &ringmodv1.StatusRequest{})
}

// fetch returns the status from the first node that responds, or else the local status.
func (s *Source) fetch(ctx context.Context, req *ringmodv1.StatusRequest) clusterpage.Status {
	ctx, cancel := context.WithTimeout(ctx, statusDeadline)
	defer cancel()
	response, err := fanout.Any(ctx, s.Nodes(), fanout.Call[*ringmodv1.StatusResponse]{
		Conns:   s.Conns,
		Timeout: statusTimeout,
		Hedge:   true,
		Logger:  s.Logger,
		Remote:  fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Status, req),
	})
	if err == nil {
		return clusterpage.Status{Response: response, Time: time.Now()}
	}
	status := s.local()
	if !s.HasNode && ctx.Err() == nil {
		// Every node failed. Gossip can take much longer to detect that.
		markNodesDown(status.Response, s.View())
	}
	return status
}

func markNodesDown(r *ringmodv1.StatusResponse, view *ring.View) {
	r.Regions = health.Regions(view, func(string) bool { return false })
	for _, m := range r.GetMembers() {
		if m.GetUp() && m.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE {
			m.Up, m.Since = false, nil
		}
	}
}

type recentStatus struct{ work.Memo[clusterpage.Status] }

// get returns a recent status, calling fetch if the cached one has expired. It returns false if
// fetch is slow and there is no recent status. The fetch then keeps running for later callers.
func (r *recentStatus) get(ctx context.Context, fetch func(context.Context) clusterpage.Status) (clusterpage.Status, bool) {
	wait := firstWait
	if _, at := r.Last(); time.Since(at) < statusMaxAge-refreshWait {
		wait = refreshWait
	}
	work.AwaitFor(ctx, r.Refresh(statusTTL, func() clusterpage.Status { return fetch(context.WithoutCancel(ctx)) }), wait)
	status, at := r.Last()
	return status, time.Since(at) <= statusMaxAge
}
