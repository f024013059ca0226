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

// nodes are those of a cluster, by what they answer to a report.
type nodes struct {
	mu      sync.Mutex
	answers map[string]error
	heard   []string // ids, in order
	last    *ringmodv1.GatewayReport
}

func (n *nodes) Usable(id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, up := n.answers[id]
	return up
}

func (n *nodes) Conn(id string) (grpc.ClientConnInterface, error) { return conn{n, id}, nil }

func (n *nodes) view(t *testing.T) *ring.View {
	t.Helper()
	return ringtest.View(t, ringtest.Node("n0", "far"), ringtest.Node("n1", "near"), ringtest.Node("n2", "far"))
}

// conn is one to a node.
type conn struct {
	*nodes

	id string
}

func (c conn) Invoke(_ context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.answers[c.id]; err != nil {
		return err
	}
	c.heard = append(c.heard, c.id)
	c.last = req.(*ringmodv1.ReportGatewayRequest).GetReport()
	return nil
}

func (conn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	panic("no stream is needed")
}

func TestReporter(t *testing.T) {
	t.Parallel()
	old := status.Error(codes.Unimplemented, "unknown method ReportGateway")
	for _, tt := range []struct {
		name    string
		answers map[string]error
		heard   []string // within 25 s
	}{
		{"tells one node, of its region, every 10 s", map[string]error{"n0": nil, "n1": nil, "n2": nil}, []string{"n1", "n1", "n1"}},
		{"goes on to one that knows the call", map[string]error{"n0": old, "n1": old, "n2": nil}, []string{"n2", "n2", "n2"}},
		{"bears a cluster of an older version", map[string]error{"n0": old, "n1": old, "n2": old}, nil},
		{"waits for a node", nil, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &nodes{answers: tt.answers}
			view := n.view(t)
			var tally gateway.Tally
			r := report.New(report.Config{
				About: &ringmodv1.GatewayReport{Id: "g1", Region: "near"}, Tally: func() gateway.Tally { return tally },
				Reachable: func() int { return len(tt.answers) }, Certificates: func() []*ringmodv1.CertificateStatus { return nil },
				View: func() *ring.View { return view }, Nodes: n,
			})
			ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
			defer cancel()
			if err := r.Run(ctx); err != nil {
				t.Error(err)
			}
			if !slices.Equal(n.heard, tt.heard) {
				t.Errorf("%s: %v were told, want %v", tt.name, n.heard, tt.heard)
			}
		})
	}
}

func TestReportIsOfTheLast5Minutes(t *testing.T) {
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
				t.Errorf("got %v, want who it is, 2 nodes, a certificate and the time", got)
			}
		}
	})
}
