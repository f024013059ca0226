package daemon

import (
	"errors"
	"net"
	"os"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// reportGateway has operators know how the gateway does: by a node of the cluster, or the one
// in this process.
func (p *Process) reportGateway(front *gateway.Gateway, nodes *cluster.Cluster) {
	host, _ := os.Hostname()
	cfg := report.Config{
		About: &ringmodv1.GatewayReport{
			Id: p.ID, Region: p.Region, Version: Version(), Follows: !p.Gossips(), Host: host, Address: p.Listeners.HTTP.Addr().String(),
		},
		Tally: front.Tally, Reachable: nodes.Reachable, Certificates: p.certificates, View: p.members.View,
	}
	if p.node == nil {
		cfg.Nodes = p.conns
	}
	p.reporter = report.New(cfg)
	p.tasks = append(p.tasks, p.reporter.Run)
}

// gateways are those that have told this node how they do, and the one in this process.
func (p *Process) gateways() []*ringmodv1.GatewayReport {
	all := p.Membership.Gateways()
	if p.reporter != nil {
		own := p.reporter.Now()
		own.Age = &durationpb.Duration{}
		all = append(all, own)
	}
	return all
}

// closedPorts are those of other members that this node cannot reach.
func (p *Process) closedPorts() []*ringmodv1.ClosedPort {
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
	for _, c := range p.conns.Closed() {
		add(c.ID, "grpc", c.Addr, c.Since, c.Err)
	}
	for _, c := range p.Membership.Closed() {
		add(c.Member, c.Port, c.Addr, c.Since, c.Err)
	}
	return all
}

// certificates are those that this process shows or trusts, as it has read them last.
func (p *Process) certificates() []*ringmodv1.CertificateStatus {
	all := p.creds.Status()
	if p.https != nil {
		from, to := p.https.Valid()
		all = append(all, &ringmodv1.CertificateStatus{Use: "https", File: p.TLSCert, NotAfter: timestamppb.New(to), NotBefore: timestamppb.New(from)})
	}
	return all
}
