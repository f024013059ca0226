package admin_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/scrub"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fakeScrubber reports one corrupt object, or fails with err if it is set.
type fakeScrubber struct {
	id      string
	err     error
	started chan struct{} // if not nil, ScrubNow closes it and blocks until canceled
	ended   chan struct{}
	rate    int64
	all     bool
	calls   int
}

func (s *fakeScrubber) ScrubNow(ctx context.Context, rate int64, all bool, report func(scrub.Progress) error) error {
	s.rate, s.all = rate, all
	s.calls++
	if s.err != nil {
		return s.err
	}
	if s.started != nil {
		close(s.started)
		<-ctx.Done()
		close(s.ended)
		return context.Cause(ctx)
	}
	for i := range int64(2) {
		p := scrub.Progress{Objects: i, TotalObjects: 1, Bytes: 10 * i, TotalBytes: 10}
		if i == 1 {
			p.Findings = []scrub.Finding{{Name: "of " + s.id, Text: "bad\nbytes", Repaired: s.id != "n2"}}
		}
		if err := report(p); err != nil {
			return err
		}
	}
	return nil
}

// scrubCluster is a cluster whose nodes have fake scrubbers.
type scrubCluster struct {
	*cluster

	scrubbers map[string]*fakeScrubber
}

func newScrubCluster(t *testing.T) *scrubCluster {
	t.Helper()
	gateway := entry("g1", "eu", "")
	gateway.Role = ring.Gateway
	c := &scrubCluster{newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""), entry("n3", "us", ""), gateway), map[string]*fakeScrubber{}}
	for _, e := range c.entries {
		if e.Role != ring.Node {
			continue
		}
		cfg := c.config(e.ID)
		c.scrubbers[e.ID] = &fakeScrubber{id: e.ID}
		cfg.Scrubber = c.scrubbers[e.ID]
		c.replaceMember(e.ID, cfg)
	}
	return c
}

// replaceMember replaces a member's server with one that uses cfg.
func (c *scrubCluster) replaceMember(id string, cfg admin.Config) {
	listener := memconn.Listen(64 << 10)
	server := grpc.NewServer(wire.ServerOptions(new(wire.Pool))...)
	ringmodv1.RegisterAdminServiceServer(server, admin.New(cfg))
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient("passthrough:///"+id, append(wire.DialOptions(new(wire.Pool), wire.Near),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.conns[id] = conn
	c.t.Cleanup(func() {
		conn.Close()
		server.Stop()
	})
}

// scrub runs a scrub and returns each node's last message and the targets of all findings.
func (c *scrubCluster) scrub(via string, req *ringmodv1.ScrubRequest) (last map[string]*ringmodv1.ScrubResponse, findings []string, err error) {
	stream, err := c.operator(via).Scrub(c.t.Context(), req)
	if err != nil {
		return nil, nil, err
	}
	last = map[string]*ringmodv1.ScrubResponse{}
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return last, findings, nil
		}
		if err != nil {
			return last, findings, err
		}
		if last[r.GetNodeId()].GetDone() {
			c.t.Errorf("%s sent a message after its final one", r.GetNodeId())
		}
		last[r.GetNodeId()] = r
		for _, f := range r.GetFindings() {
			if strings.Contains(f.GetText(), "\n") {
				c.t.Errorf("finding contains a newline: %q", f.GetText())
			}
			findings = append(findings, f.GetTarget())
		}
	}
}

func TestScrubRunsOnAllNodesByDefault(t *testing.T) {
	t.Parallel()
	c := newScrubCluster(t)
	last, findings, err := c.scrub("n2", &ringmodv1.ScrubRequest{BytesPerSecond: 5, All: true})
	if err != nil || len(last) != 3 || len(findings) != 3 {
		t.Fatalf("%v, %q, %v, want three nodes with a finding each", last, findings, err)
	}
	for id, r := range last {
		if !r.GetDone() || r.GetError() != nil || r.GetObjectsChecked() != 1 || r.GetBytesTotal() != 10 {
			t.Errorf("%s: %v", id, r)
		}
		if s := c.scrubbers[id]; s.rate != 5 || !s.all || s.calls != 1 {
			t.Errorf("%s: ScrubNow got rate %d, all %v, in %d calls", id, s.rate, s.all, s.calls)
		}
	}
}

func TestScrubReportsANodeThatIsDown(t *testing.T) {
	t.Parallel()
	c := newScrubCluster(t)
	c.down = []string{"n3"}
	last, _, err := c.scrub("n2", &ringmodv1.ScrubRequest{})
	if err != nil || last["n3"].GetError() == nil || c.scrubbers["n3"].calls != 0 {
		t.Errorf("got %v and %v", last, err)
	}
}

func TestScrubOfNamedNodesContinuesIfOneIsBusy(t *testing.T) {
	t.Parallel()
	c := newScrubCluster(t)
	c.scrubbers["n1"].err = scrub.ErrBusy
	last, findings, err := c.scrub("n2", &ringmodv1.ScrubRequest{NodeIds: []string{"n3", "n1", "n3"}})
	if err != nil || len(last) != 2 || len(findings) != 1 {
		t.Fatalf("%v, %q, %v, want two nodes and a finding", last, findings, err)
	}
	if r := last["n1"]; !r.GetDone() || r.GetError().GetText() != scrub.ErrBusy.Error() {
		t.Errorf("n1: %v, want ErrBusy", r)
	}
}

func TestScrubRejectsInvalidNodeIDs(t *testing.T) {
	t.Parallel()
	c := newScrubCluster(t)
	for _, req := range []*ringmodv1.ScrubRequest{
		{NodeIds: []string{"n9"}},
		{NodeIds: []string{"n1", "g1"}},
		{Local: true},
		{Local: true, NodeIds: []string{"n2"}},
		{Local: true, NodeIds: []string{"n1", "n2"}},
	} {
		if _, _, err := c.scrub("n1", req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", req, err)
		}
	}
	for id, s := range c.scrubbers {
		if s.calls > 0 {
			t.Errorf("%s started a scrub", id)
		}
	}
}

func TestScrubStopsOnAllNodesWhenClientDisconnects(t *testing.T) {
	t.Parallel()
	c := newScrubCluster(t)
	for _, id := range []string{"n1", "n2"} {
		c.scrubbers[id].started, c.scrubbers[id].ended = make(chan struct{}), make(chan struct{})
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, err := c.operator("n1").Scrub(ctx, &ringmodv1.ScrubRequest{}); err != nil {
		t.Fatal(err)
	}
	<-c.scrubbers["n1"].started
	<-c.scrubbers["n2"].started
	cancel()
	<-c.scrubbers["n1"].ended
	<-c.scrubbers["n2"].ended
}

func TestScrubFailsWhenTheMemberHandlingItShutsDown(t *testing.T) {
	t.Parallel()
	c := newScrubCluster(t)
	ending := make(chan struct{})
	s := &fakeScrubber{started: make(chan struct{}), ended: make(chan struct{})}
	cfg := c.config("n1")
	cfg.Scrubber, cfg.Ending = s, ending
	c.replaceMember("n1", cfg)
	go func() {
		<-s.started
		close(ending)
	}()
	_, _, err := c.scrub("n1", &ringmodv1.ScrubRequest{NodeIds: []string{"n1"}})
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("got %v, want ResourceExhausted", err)
	}
}
