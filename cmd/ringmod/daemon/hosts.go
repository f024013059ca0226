package daemon

import (
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/ring"
)

// limitHosts sets up this process's share of the cluster-wide limits for upstream hosts.
func (b *base) limitHosts() {
	cfg := hostlimit.Config{
		Rate: b.ExplicitHostRate(), AtOnce: b.HostRequests, Hosts: b.LimitsByHost, Logger: b.log,
		ProcessLimit: b.MaxFills(), WideLimit: b.WideHostLimit(),
		Share: func() float64 { return hostlimit.ShareOfGateway(b.members.View()) },
	}
	if b.Node {
		cfg.Share = func() float64 { return hostlimit.Share(b.members.View(), b.ID) }
		cfg.Divide = func(total int) int { return hostlimit.Divide(b.members.View(), b.ID, total) }
		cfg.DefaultScale = b.proxyLimitScale
	}
	b.hosts = hostlimit.New(cfg)
	b.hosts.Register(b.Metrics)
}

// proxyLimitScale returns the factor for the default limits of a proxy, which a region with --fetch nearest has for itself.
func (b *base) proxyLimitScale() float64 {
	if b.Fetch != ring.FetchNearest {
		return 1
	}
	return regionScale(b.members.View(), b.ID)
}

// regionScale returns the factor that raises the share of a node's region to the whole limit.
func regionScale(view *ring.View, id string) float64 {
	i, ok := view.Find(id)
	if !ok {
		return 1
	}
	self, regionWeight := view.Member(i), 0
	for _, m := range view.Members() {
		if m.Region == self.Region {
			regionWeight += m.Weight
		}
	}
	return float64(self.Weight) / float64(regionWeight) / hostlimit.Share(view, id)
}
