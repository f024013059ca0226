package report_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fakeNodes is a cluster whose nodes return fixed results for a report. A node is usable if it has
// an entry in results.
type fakeNodes struct {
	mu       sync.Mutex
	results  map[string]error
	received []string // IDs of the nodes that accepted a report, in order
	last     *ringmodv1.GatewayReport
}

func (n *fakeNodes) Usable(id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, up := n.results[id]
	return up
}

func (n *fakeNodes) Conn(id string) (grpc.ClientConnInterface, error) { return fakeConn{n, id}, nil }

func (n *fakeNodes) view(t *testing.T) *ring.View {
	t.Helper()
	return ringtest.View(t, ringtest.Node("n0", "far"), ringtest.Node("n1", "near"), ringtest.Node("n2", "far"))
}

// fakeConn is a connection to one of the fakeNodes.
type fakeConn struct {
	*fakeNodes

	id string
}

func (c fakeConn) Invoke(_ context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.results[c.id]; err != nil {
		return err
	}
	c.received = append(c.received, c.id)
	c.last = req.(*ringmodv1.ReportGatewayRequest).GetReport()
	return nil
}

func (fakeConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	panic("no stream is needed")
}

func TestReportGoesToTheLocalRegionOrElseToANodeThatAcceptsIt(t *testing.T) {
	t.Parallel()
	old := status.Error(codes.Unimplemented, "unknown method ReportGateway")
	for _, tt := range []struct {
		name     string
		results  map[string]error
		received []string // expected recipients within 25 s
	}{
		{"reports to one node in its region every 10 s", map[string]error{"n0": nil, "n1": nil, "n2": nil}, []string{"n1", "n1", "n1"}},
		{"falls back to a node that implements the RPC", map[string]error{"n0": old, "n1": old, "n2": nil}, []string{"n2", "n2", "n2"}},
		{"tolerates a cluster on an older release", map[string]error{"n0": old, "n1": old, "n2": old}, nil},
		{"waits for a node", nil, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeNodes{results: tt.results}
			view := n.view(t)
			var tally gateway.Tally
			r := report.New(report.Config{
				About: &ringmodv1.GatewayReport{Id: "g1", Region: "near"}, Tally: func() gateway.Tally { return tally },
				Reachable: func() int { return len(tt.results) }, Certificates: func() []*ringmodv1.CertificateStatus { return nil },
				View: func() *ring.View { return view }, Nodes: n,
			})
			ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
			defer cancel()
			if err := r.Run(ctx); err != nil {
				t.Error(err)
			}
			if !slices.Equal(n.received, tt.received) {
				t.Errorf("%s: reports went to %v, want %v", tt.name, n.received, tt.received)
			}
		})
	}
}

func TestReportCoversTheLastFiveMinutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var tally atomic.Pointer[gateway.Tally]
		tally.Store(&gateway.Tally{})
		r := report.New(report.Config{
			About: &ringmodv1.GatewayReport{Id: "g1"}, Tally: func() gateway.Tally { return *tally.Load() }, Reachable: func() int { return 2 },
			Certificates: func() []*ringmodv1.CertificateStatus { return []*ringmodv1.CertificateStatus{{Use: "https"}} },
		})
		go func() { _ = r.Run(t.Context()) }()
		time.Sleep(time.Hour)
		failed := time.Now()
		tally.Store(&gateway.Tally{Requests: 1000, Failures: 10, LastError: "no node", Failed: failed})
		for _, step := range []struct {
			sleep              time.Duration
			requests, failures uint64
			last               string
		}{{0, 1000, 10, "no node"}, {4 * time.Minute, 1000, 10, "no node"}, {2 * time.Minute, 0, 0, ""}} {
			time.Sleep(step.sleep)
			got := r.Now()
			if got.GetRequests() != step.requests || got.GetFailures() != step.failures || got.GetLastError() != step.last {
				t.Errorf("%v later: got %v, want %+v", step.sleep, got, step)
			}
			if step.failures > 0 && got.GetLastErrorAge().AsDuration() != time.Since(failed) {
				t.Errorf("%v later: the last error was %v ago", step.sleep, got.GetLastErrorAge().AsDuration())
			}
			if got.GetId() != "g1" || got.GetNodes() != 2 || len(got.GetCertificates()) != 1 || !got.GetClock().AsTime().Equal(time.Now()) {
				t.Errorf("got %v, want the ID, 2 nodes, a certificate and the time", got)
			}
		}
	})
}
