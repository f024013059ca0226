package daemon

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/controlplane/checkin"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/version"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// localStatus describes the cluster without contacting other members.
func (p *Process) localStatus() *ringmodv1.StatusResponse {
	view := p.members.View()
	r := &ringmodv1.StatusResponse{
		MemberId: p.ID,
		Regions:  health.Regions(view, p.isUp),
		View: &ringmodv1.View{
			Spec: &ringmodv1.RingSpec{Partitions: ring.Partitions, Replicas: uint32(view.Spec().Replicas)}, ViewDigest: view.Digest(), ViewSeq: view.Seq(),
		},
	}
	own := &ringmodv1.MemberStatus{
		Member: &ringmodv1.Member{Id: p.ID, Region: p.Region, Role: ringmodv1.Role_ROLE_GATEWAY, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE},
		Up:     true,
	}
	for _, m := range p.members.Members() {
		s := &ringmodv1.MemberStatus{
			Up:    p.isUp(m.Entry.ID),
			Since: durationpb.New(time.Since(m.Since)),
			Member: &ringmodv1.Member{
				Id: m.Entry.ID, Region: m.Entry.Region, Zone: m.Entry.Zone, Role: ringmodv1.Role(m.Entry.Role), State: ringmodv1.MemberState(m.Entry.State),
				SpecHash: m.Entry.Spec, ReadOnly: m.Entry.ReadOnly,
			},
		}
		r.Members = append(r.Members, s)
		if m.Entry.ID == p.ID {
			own = s
		}
	}
	if own.GetSince() == nil { // a gateway with --view-from is not in the member table
		r.Members = append(r.Members, own)
	}
	own.Report = p.report()
	if p.NodeRole != nil {
		p.NodeRole.presence.PresumeRunning(own.GetReport())
	}
	return r
}

func (p *Process) isUp(id string) bool { return id == p.ID || p.members.Up(id) }

func (p *Process) report() *ringmodv1.MemberReport {
	if p.NodeRole != nil {
		return p.NodeRole.reporter.Report()
	}
	view, own := p.members.View(), p.gatewayReporter.Now()
	own.DiskCache = p.gateway.nodes.edge.Report()
	return &ringmodv1.MemberReport{
		ViewDigest: view.Digest(),
		ViewSeq:    view.Seq(),
		Gateways:   []*ringmodv1.GatewayReport{own},
	}
}

// gateways returns the gateway reports that this node has received, and that of its own gateway.
func (b *base) gateways() []*ringmodv1.GatewayReport {
	all := b.Membership.Gateways()
	if b.gatewayReporter != nil {
		own := b.gatewayReporter.Now()
		own.Age = &durationpb.Duration{}
		all = append(all, own)
	}
	return all
}

// closedPorts returns the ports of other members that this node cannot reach.
func (b *base) closedPorts() []*ringmodv1.ClosedPort {
	var all []*ringmodv1.ClosedPort
	add := func(id, port, addr string, since time.Time, err error) {
		c := &ringmodv1.ClosedPort{Member: id, Port: port, Address: addr, Age: durationpb.New(time.Since(since))}
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = op.Err // omit the address, which has its own field
		}
		if err != nil {
			c.Error = wire.Line(err.Error())
		}
		all = append(all, c)
	}
	for _, c := range b.conns.Closed() {
		add(c.ID, "grpc", c.Addr, c.Since, c.Err)
	}
	for _, c := range b.Membership.Closed() {
		add(c.Member, c.Port, c.Addr, c.Since, c.Err)
	}
	return all
}

// certificates returns the loaded mTLS and HTTPS certificates.
func (b *base) certificates() []*ringmodv1.CertificateStatus {
	all := b.creds.Status()
	if b.HTTPS != nil {
		from, to := b.HTTPS.Validity()
		all = append(all, &ringmodv1.CertificateStatus{
			Use:       "https",
			File:      b.TLSCert,
			NotAfter:  timestamppb.New(to),
			NotBefore: timestamppb.New(from),
		})
	}
	return all
}

// reportGateway makes the gateway's state visible in 'ringmod status'.
func (b *base) reportGateway(
	about *ringmodv1.GatewayReport, front *gateway.Gateway, nodes *nodeClient, rules *engine.Engine, tokens *access.List,
) *report.Reporter {
	reporter := report.New(report.Config{
		About:        about,
		Tally:        front.Tally,
		Reachable:    nodes.reachable,
		Certificates: b.certificates,
		Keys:         b.keyStatus,
		View:         b.members.View,
		Rules:        rules.Status,
		Nodes:        withDiskCache(nodes),
		Outdated:     b.reportOutdated,
		Complete: func(r *ringmodv1.GatewayReport) {
			r.Settings, r.Tokens, r.ReloadFailures = b.settings.Summary(), tokens.Status(), b.reloadFailures()
			lacksFallback := r.GetSettings().GetError() != "" && b.settings.Ready() != nil // it has no earlier settings to keep using
			if lacksFallback || b.settings.LacksRequiredFile() {
				r.Settings.Unknown = true
			}
		},
	})
	b.Metrics.MustRegister(promutil.Live(func(emit promutil.Emit) { collectGatewayMetrics(emit, reporter.Now()) }))
	b.run("gateway-report", reporter.Run)
	return reporter
}

func (b *base) aboutGateway() *ringmodv1.GatewayReport {
	host, _ := os.Hostname()
	return &ringmodv1.GatewayReport{
		Id:            b.ID,
		Region:        b.Region,
		Version:       version.String(),
		Follows:       !b.Gossips(),
		Host:          host,
		Address:       b.Listeners.HTTP.Addr().String(),
		Url:           b.clientURL,
		RecordsUsage:  true,
		PrivateDigest: b.private.OwnDigest(),
	}
}

// newCheckIn gives about a boot ID, and checks the gateway in under it.
func (b *base) newCheckIn(about *ringmodv1.GatewayReport) *checkin.Client {
	about.BootId = max(rand.Uint64(), 1)
	client := &checkin.Client{About: about, Started: time.Now(), Peers: b.peers, Purges: b.follower, ReportOutdated: b.reportOutdated}
	client.Private = func() *string {
		if b.state.Known() != nil {
			return nil
		}
		return new(b.state.All())
	}
	b.run("check-in", client.Run)
	return client
}
