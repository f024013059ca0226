package daemon

import (
	"errors"
	"net"
	"os"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/health"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/telemetry/counts"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// report makes the gateway's state visible in 'ringmod status'.
func (g *gatewayRole) report(front *gateway.Gateway) {
	host, _ := os.Hostname()
	cfg := report.Config{
		About: &ringmodv1.GatewayReport{
			Id: g.ID, Region: g.Region, Version: Version(), Follows: !g.Gossips(), Host: host, Address: g.Listeners.HTTP.Addr().String(),
			RecordsUsage: true,
		},
		Tally: front.Tally, Reachable: g.nodes.Reachable, Certificates: g.certificates, View: g.members.View, Rules: g.policy.engine.Status,
	}
	if g.local == nil {
		cfg.Nodes = g.conns
	}
	g.reporter = report.New(cfg)
	g.Metrics.MustRegister(counts.Live(func(tell counts.Tell) {
		digest := health.RulesLabel(&ringmodv1.GatewayReport{Rules: cfg.Rules()})
		tell("ringmod_rules_info", "Always 1 on a gateway. The digest label identifies its rules, or is none.", 1, "digest", digest)
	}))
	g.tasks = append(g.tasks, g.reporter.Run)
	if g.local != nil {
		g.local.localGateway = g.reporter
	}
}

// gateways returns the reports that this node has received, and that of its own gateway.
func (n *NodeRole) gateways() []*ringmodv1.GatewayReport {
	all := n.Membership.Gateways()
	if n.localGateway != nil {
		own := n.localGateway.Now()
		own.Age = &durationpb.Duration{}
		all = append(all, own)
	}
	return all
}

// closedPorts returns the ports of other members that this node cannot reach.
func (n *NodeRole) closedPorts() []*ringmodv1.ClosedPort {
	var all []*ringmodv1.ClosedPort
	add := func(id, port, addr string, since time.Time, err error) {
		c := &ringmodv1.ClosedPort{Member: id, Port: port, Address: addr, Age: durationpb.New(time.Since(since))}
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = op.Err // without the address
		}
		if err != nil {
			c.Error = wire.Line(err.Error())
		}
		all = append(all, c)
	}
	for _, c := range n.conns.Closed() {
		add(c.ID, "grpc", c.Addr, c.Since, c.Err)
	}
	for _, c := range n.Membership.Closed() {
		add(c.Member, c.Port, c.Addr, c.Since, c.Err)
	}
	return all
}

// certificates returns the loaded certificates that this process presents or trusts.
func (b *base) certificates() []*ringmodv1.CertificateStatus {
	all := b.creds.Status()
	if b.https != nil {
		from, to := b.https.Valid()
		all = append(all, &ringmodv1.CertificateStatus{Use: "https", File: b.TLSCert, NotAfter: timestamppb.New(to), NotBefore: timestamppb.New(from)})
	}
	return all
}
