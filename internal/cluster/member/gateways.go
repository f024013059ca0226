package member

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	gatewayReportTTL = time.Minute
	maxGateways      = 1024
	maxCertificates  = 8  // maximum number of certificates, and of gossip keys, kept from one gateway report
	maxListed        = 64 // likewise for issuers and files
)

type gatewayReports struct {
	mu  sync.Mutex
	all map[gatewayKey]receivedReport
}

// gatewayKey identifies a gateway. The ID is not enough, because gateways may share a certificate.
type gatewayKey struct{ id, host, address string }

type receivedReport struct {
	report *ringmodv1.GatewayReport
	at     time.Time
}

// ReportGateway implements ClusterService. An authenticated caller must report under its own ID.
func (s *service) ReportGateway(ctx context.Context, req *ringmodv1.ReportGatewayRequest) (*ringmodv1.ReportGatewayResponse, error) {
	r := req.GetReport()
	if err := ring.CheckName("gateway id", r.GetId(), 1, ring.MaxIDLen); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if caller, known := identity.Caller(ctx); known && caller.ID != r.GetId() {
		return nil, status.Errorf(codes.PermissionDenied, "%s may not report for gateway %s", caller, r.GetId())
	}
	if !s.m.gateways.add(r) {
		return nil, status.Errorf(codes.ResourceExhausted, "too many gateways report to this member, the limit is %d", maxGateways)
	}
	return &ringmodv1.ReportGatewayResponse{}, nil
}

// add stores a sanitized copy of r. It returns false if there is no room for a new gateway.
func (g *gatewayReports) add(r *ringmodv1.GatewayReport) bool {
	r = proto.CloneOf(r)
	for _, text := range []*string{&r.Region, &r.Version, &r.LastError, &r.Host, &r.Address, &r.Url} {
		*text = wire.Line(*text)
	}
	if rules := r.GetRules(); rules != nil {
		rules.Digest, rules.Error = wire.Line(rules.GetDigest()), wire.Line(rules.GetError())
	}
	if tokens := r.GetTokens(); tokens != nil {
		tokens.Digest, tokens.Error, tokens.Issuers = wire.Line(tokens.GetDigest()), wire.Line(tokens.GetError()), sanitizeFailures(tokens.GetIssuers())
	}
	r.Settings = wire.BoundSummary(r.GetSettings())
	r.ReloadFailures = sanitizeFailures(r.GetReloadFailures())
	if disk := r.GetDiskCache(); disk != nil {
		disk.Error = wire.Line(disk.GetError())
	}
	if r.GetKeys() != nil {
		r.Keys = &ringmodv1.KeyStatus{
			GossipKeys:  r.GetKeys().GetGossipKeys()[:min(len(r.GetKeys().GetGossipKeys()), maxCertificates)],
			ReloadError: wire.Line(r.GetKeys().GetReloadError()),
		}
	}
	r.Certificates = r.Certificates[:min(len(r.Certificates), maxCertificates)]
	key := gatewayKey{r.GetId(), r.GetHost(), r.GetAddress()}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.expire()
	if _, known := g.all[key]; !known && len(g.all) >= maxGateways {
		return false
	}
	if g.all == nil {
		g.all = make(map[gatewayKey]receivedReport)
	}
	g.all[key] = receivedReport{r, time.Now()}
	return true
}

func sanitizeFailures(list []*ringmodv1.LoadFailure) (clean []*ringmodv1.LoadFailure) {
	for _, f := range list[:min(len(list), maxListed)] {
		clean = append(clean, &ringmodv1.LoadFailure{Name: wire.Line(f.GetName()), Error: wire.Line(f.GetError())})
	}
	return clean
}

// expire deletes reports older than gatewayReportTTL. The caller must hold mu.
func (g *gatewayReports) expire() {
	maps.DeleteFunc(g.all, func(_ gatewayKey, h receivedReport) bool { return time.Since(h.at) >= gatewayReportTTL })
}

// Gateways returns each gateway's latest report to this member, if it is less than a minute old.
func (m *Membership) Gateways() []*ringmodv1.GatewayReport {
	m.gateways.mu.Lock()
	defer m.gateways.mu.Unlock()
	m.gateways.expire()
	all := make([]*ringmodv1.GatewayReport, 0, len(m.gateways.all))
	for _, h := range m.gateways.all {
		r := proto.CloneOf(h.report)
		r.Age = durationpb.New(time.Since(h.at))
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b *ringmodv1.GatewayReport) int {
		return cmp.Or(cmp.Compare(a.GetId(), b.GetId()), cmp.Compare(a.GetHost(), b.GetHost()), cmp.Compare(a.GetAddress(), b.GetAddress()))
	})
	return all
}
