package egress

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	exchangeTimeout = 2 * time.Second
	retryInterval   = 5 * time.Second // after a failed exchange
	maxSourceLen    = 300
	maxProxies      = 64
)

// peer is the state of the exchange with one boot of another node.
type peer struct {
	boot  string
	acked uint64 // the version of this node's report that the peer has

	version         uint64 // of the peer's report; 0 if there is none yet
	routes          map[Source]summary
	proxies         []string
	hadObjectsFirst bool // when this node first heard from it
}

// reportOf returns what the current boot of a node has reported, which may be nothing.
func (m *Monitor) reportOf(node ring.Member) peer {
	if p := m.peers[node.ID]; p != nil && p.boot == node.Boot {
		return *p
	}
	return peer{}
}

func (m *Monitor) peer(id, boot string) *peer {
	if p := m.peers[id]; p == nil || p.boot != boot {
		m.peers[id] = &peer{boot: boot}
	}
	return m.peers[id]
}

// publish schedules sending this node's report to all others.
func (m *Monitor) publish() {
	m.version++
	m.resync.Notify()
	m.wake.Notify()
}

func (m *Monitor) forgetFormerPeers() {
	view := m.cfg.Peers.View()
	maps.DeleteFunc(m.peers, func(id string, _ *peer) bool {
		_, member := view.Find(id)
		return !member
	})
}

// sendReport exchanges reports with a node, unless it has the current one. An idle cluster sends nothing.
func (m *Monitor) sendReport(ctx context.Context, node ring.Member) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peer(node.ID, node.Boot)
	if p.acked == m.version {
		return nil
	}
	report := m.report()
	m.mu.Unlock()
	resp, err := fanout.Any(ctx, []string{node.ID}, fanout.Call[*ringmodv1.ExchangeEgressResponse]{
		Conns: m.cfg.Peers.Nodes, Timeout: exchangeTimeout, Logger: m.cfg.Logger,
		Remote: fanout.Unary(ringmodv1.NewEgressServiceClient, ringmodv1.EgressServiceClient.ExchangeEgress, &ringmodv1.ExchangeEgressRequest{Report: report}),
	})
	m.mu.Lock()
	defer m.wake.Notify()
	if err == nil {
		err = m.receive(node.ID, resp.GetReport())
	}
	if err == nil {
		p.acked = report.GetVersion()
	} else {
		m.cfg.Logger.DebugContext(ctx, "failed to exchange upstream routes with peer", "peer", node.ID, "err", err)
	}
	return err
}

// ExchangeEgress implements EgressService.
func (m *Monitor) ExchangeEgress(ctx context.Context, req *ringmodv1.ExchangeEgressRequest) (*ringmodv1.ExchangeEgressResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.receive(m.cfg.Caller(ctx), req.GetReport()); err != nil {
		return nil, err
	}
	return &ringmodv1.ExchangeEgressResponse{Report: m.report()}, nil
}

// receive stores a report from the node with the given ID, which is "" if peers are not authenticated.
func (m *Monitor) receive(from string, report *ringmodv1.EgressReport) error {
	id := report.GetNodeId()
	switch {
	case from != "" && from != id, ring.CheckName("node id", id, 1, ring.MaxIDLen) != nil, len(report.GetBoot()) > ring.MaxBootLen:
		return status.Error(codes.InvalidArgument, "the report does not identify its sender")
	case len(report.GetRoutes()) > maxRoutes, len(report.GetFormerHomes()) > maxFormerHomes, len(report.GetProxies()) > maxProxies:
		return status.Error(codes.InvalidArgument, "the report has too many entries")
	}
	view := m.cfg.Peers.View()
	i, member := view.Find(id)
	if !member || view.Member(i).Boot != report.GetBoot() {
		return nil // this node asks for the report when it learns of that boot
	}
	p, sameRegion := m.peer(id, report.GetBoot()), view.Member(i).Region == m.cfg.Self.Region
	if report.GetVersion() < p.version {
		return nil
	}
	if p.version == 0 {
		p.hadObjectsFirst = report.GetHasObjects()
	}
	routes := make(map[Source]summary, len(report.GetRoutes()))
	for _, encoded := range report.GetRoutes() {
		if source, s := Source(encoded.GetSource()), decodeRoute(encoded); len(source) <= maxSourceLen {
			routes[source] = s
			worsened := s.state > max(p.routes[source].state, OK) // upstream itself may be the cause, which this node may not have noticed
			if worsened || (!sameRegion && m.lacksBaseline(source, s)) {
				m.checkOwnRoute(source)
			}
		}
	}
	p.version, p.routes = max(report.GetVersion(), 1), routes
	p.proxies = sliceutil.Filter(report.GetProxies(), func(host string) bool { return len(host) <= maxSourceLen })
	if sameRegion {
		m.adoptFormerHomes(report.GetFormerHomes())
	}
	m.changed.Notify()
	m.wake.Notify()
	return nil
}

// lacksBaseline reports whether another region's route is so slow that it could use this node's, which is
// untried. That region can find out only once this node has measured its latency.
func (m *Monitor) lacksBaseline(source Source, theirs summary) bool {
	r := m.routes[source]
	isUntried := r == nil || (r.responded().IsZero() && r.probeEnd.IsZero() && !r.probing)
	return isUntried && theirs.latency > comparedLatency && m.cfg.Self.Fetch().FetchesForAll()
}

// checkOwnRoute responds to a peer's trouble with a source. This node may share that trouble, and
// if it does not, the peer needs to know that it can give up its stalled requests.
func (m *Monitor) checkOwnRoute(source Source) {
	if _, isDatabase := source.Database(); !isDatabase && source != Public && source != Private {
		return
	}
	if m.routes[source] == nil && len(m.routes) >= maxRoutes {
		return // only this node's own requests displace a route
	}
	r := m.route(source)
	r.replyOwed = true
	r.probeWanted = r.probeWanted || time.Since(r.prompt) > minProbeGap
}

// checkOtherRoutes probes the other sources that the cluster uses, because a firewall rarely blocks
// just one. Otherwise a request would have to discover each of them.
func (m *Monitor) checkOtherRoutes(failing Source) {
	sources := slices.Collect(maps.Keys(m.routes))
	for _, p := range m.peers {
		sources = slices.AppendSeq(sources, maps.Keys(p.routes))
	}
	for _, source := range sources {
		if source != failing {
			m.checkOwnRoute(source)
		}
	}
	m.wake.Notify()
}

func (m *Monitor) report() *ringmodv1.EgressReport {
	return &ringmodv1.EgressReport{
		NodeId: m.cfg.Self.ID, Boot: m.cfg.Self.Boot, Version: m.version, Routes: m.encodeRoutes(),
		HasObjects: m.fetched || m.cfg.HasObjects(), FormerHomes: m.encodeFormerHomes(),
		Proxies: m.cfg.Proxies[:min(len(m.cfg.Proxies), maxProxies)],
	}
}

func (m *Monitor) encodeRoutes() []*ringmodv1.UpstreamRoute {
	var all []*ringmodv1.UpstreamRoute
	for _, source := range slices.Sorted(maps.Keys(m.routes)) {
		r := m.routes[source]
		if r.state == OK && r.responded().IsZero() {
			continue // nothing is known yet
		}
		s := r.summary()
		encoded := &ringmodv1.UpstreamRoute{Source: string(source), State: s.state, BytesPerSecond: s.rate, Cause: wire.Line(r.cause)}
		if !r.changed.IsZero() {
			encoded.StateAge = durationpb.New(time.Since(r.changed))
		}
		if s.latency > 0 {
			encoded.Latency = durationpb.New(s.latency)
		}
		if !s.responded.IsZero() {
			encoded.ResponseAge = durationpb.New(time.Since(s.responded))
		}
		all = append(all, encoded)
	}
	return all[:min(len(all), maxRoutes)]
}

func decodeRoute(encoded *ringmodv1.UpstreamRoute) summary {
	s := summary{state: OK, latency: min(max(encoded.GetLatency().AsDuration(), 0), time.Hour), rate: encoded.GetBytesPerSecond()}
	if state := encoded.GetState(); state == Slow || state == Failing {
		s.state = state
	}
	if age := encoded.GetResponseAge(); age != nil {
		s.responded = time.Now().Add(-max(age.AsDuration(), 0))
	}
	return s
}
