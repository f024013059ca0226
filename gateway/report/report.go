// Package report sends a gateway's status to a node every 10 seconds. Nodes include these reports
// in the cluster status, because operators often cannot reach gateways directly.
package report

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	interval   = 10 * time.Second
	window     = 5 * time.Minute // period that a report's request and failure counts cover
	timeout    = 3 * time.Second // per node
	attempts   = 3               // maximum nodes tried per report
	retryDelay = time.Second     // wait before the first report, and between tries while no node is usable
)

// Nodes provides connections to the nodes. *conns.Set implements it.
type Nodes interface {
	Usable(id string) bool
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Config configures a Reporter.
type Config struct {
	// About holds the fields that are the same in every report, such as the ID and region.
	About        *ringmodv1.GatewayReport
	Tally        func() gateway.Tally
	Reachable    func() int // number of usable nodes
	Certificates func() []*ringmodv1.CertificateStatus
	// Keys returns the state of the gateway's key files. It may be nil.
	Keys func() *ringmodv1.KeyStatus
	// Rules returns the state of the gateway's rules. It may be nil.
	Rules func() *ringmodv1.RulesStatus
	// Complete fills in the remaining fields of each report. It may be nil.
	Complete func(*ringmodv1.GatewayReport)
	// Outdated makes Run send the next report early, once for each value received. It may be nil.
	Outdated <-chan struct{}

	View func() *ring.View
	// Nodes is used to send reports. It is nil if the local node calls Reporter.Now instead.
	Nodes Nodes
}

// Reporter counts a gateway's recent requests and reports them.
type Reporter struct {
	cfg      Config
	lastNode string // ID of the node that accepted the last report; used only by Run

	mu      sync.Mutex
	samples []sample  // cumulative counts within the window, oldest first
	digest  string    // last seen digest of the rules
	changed time.Time // when digest was first seen
}

type sample struct {
	at time.Time
	gateway.Tally
}

// New returns a Reporter for a gateway that has just started.
func New(cfg Config) *Reporter {
	return &Reporter{cfg: cfg, samples: []sample{{at: time.Now()}}, changed: time.Now()}
}

// Now returns the current report.
func (r *Reporter) Now() *ringmodv1.GatewayReport {
	now := r.cfg.Tally()
	r.mu.Lock()
	before := r.samples[0]
	r.mu.Unlock()
	report := proto.CloneOf(r.cfg.About)
	report.Nodes, report.Clock, report.Certificates = uint32(r.cfg.Reachable()), timestamppb.Now(), r.cfg.Certificates()
	report.Requests, report.Failures = now.Requests-before.Requests, now.Failures-before.Failures
	if report.GetFailures() > 0 {
		report.LastError, report.LastErrorAge = now.LastError, durationpb.New(time.Since(now.Failed))
	}
	if r.cfg.Keys != nil {
		report.Keys = r.cfg.Keys()
	}
	report.Rules = r.rules()
	if r.cfg.Complete != nil {
		r.cfg.Complete(report)
	}
	return report
}

// rules returns the state of the rules, and notes when their digest changes.
func (r *Reporter) rules() *ringmodv1.RulesStatus {
	if r.cfg.Rules == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	status := proto.CloneOf(r.cfg.Rules())
	if status.GetDigest() != r.digest {
		r.digest, r.changed = status.GetDigest(), time.Now()
	}
	status.UnchangedFor = durationpb.New(time.Since(r.changed))
	return status
}

// Run sends reports until ctx is done. Failures are not logged, because a missing report shows in
// the cluster status.
func (r *Reporter) Run(ctx context.Context) error {
	passes := task.Periodic(ctx, "gateway-report")
	_ = work.Sleep(ctx, retryDelay)
	for ctx.Err() == nil {
		r.sample()
		r.rules() // records the time of a rules change even if no report is requested
		delay := interval
		if r.cfg.Nodes == nil {
			passes.Succeeded()
		} else if !r.send(ctx, passes) {
			delay = retryDelay
		}
		work.AwaitFor(ctx, r.cfg.Outdated, delay)
	}
	return nil
}

// sample records the current counts, and drops samples older than the window.
func (r *Reporter) sample() {
	now := sample{time.Now(), r.cfg.Tally()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.samples = append(slices.DeleteFunc(r.samples, func(s sample) bool { return now.at.Sub(s.at) > window }), now)
}

// send delivers a report to the first node that accepts it. It returns false if no node is serving,
// so that the report of that problem is replaced as soon as it has ended.
func (r *Reporter) send(ctx context.Context, passes *task.Passes) bool {
	nodes := r.choose()
	req := &ringmodv1.ReportGatewayRequest{Report: r.Now()}
	id, err := fanout.Any(ctx, nodes[:min(len(nodes), attempts)], fanout.Call[string]{
		Conns: r.cfg.Nodes, Timeout: timeout,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (string, error) {
			_, err := ringmodv1.NewClusterServiceClient(conn).ReportGateway(ctx, req)
			return id, err
		},
	})
	if passes.Record(err) == nil {
		r.lastNode = id
	}
	return len(nodes) > 0 && req.GetReport().GetNodes() > 0
}

// choose returns the usable nodes: the one that received the last report, then those of the local
// region, then the rest, each group in random order.
func (r *Reporter) choose() []string {
	all := sliceutil.Filter(r.cfg.View().Members(), func(m ring.Member) bool { return r.cfg.Nodes.Usable(m.ID) })
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	rank := func(m ring.Member) int {
		switch {
		case m.ID == r.lastNode:
			return 0
		case m.Region == r.cfg.About.GetRegion():
			return 1
		}
		return 2
	}
	slices.SortStableFunc(all, func(a, b ring.Member) int { return cmp.Compare(rank(a), rank(b)) })
	return sliceutil.Map(all, func(m ring.Member) string { return m.ID })
}
