package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// publishers are nodes that publish: each call ends with what its node says next, the last of it for ever.
type publishers struct {
	mu    sync.Mutex
	says  map[string][]error
	takes time.Duration // each call
	asked []string
}

func (p *publishers) Conn(id string) (grpc.ClientConnInterface, error) {
	return publisherConn{p, id}, nil
}

type publisherConn struct {
	*publishers

	id string
}

func (publisherConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return errors.New("only Publish is called")
}

func (c publisherConn) NewStream(_ context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return &publishStream{publisherConn: c}, nil
}

type publishStream struct {
	grpc.ClientStream
	publisherConn

	data []byte
}

func (s *publishStream) SendMsg(m any) error {
	s.data = append(s.data, m.(*ringmodv1.PublishRequest).GetData()...) //nolint:forcetypeassert // nothing else is sent
	return nil
}

func (*publishStream) CloseSend() error { return nil }

func (s *publishStream) RecvMsg(m any) error {
	time.Sleep(s.takes)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = append(s.asked, s.id)
	says := s.says[s.id]
	if len(says) > 1 {
		s.says[s.id] = says[1:]
	}
	if says[0] == nil {
		m.(*ringmodv1.PublishResponse).H1 = string(s.data) //nolint:forcetypeassert // of this call
	}
	return wire.Status(says[0])
}

func TestAnotherNodePublishesWhenOneCannot(t *testing.T) {
	t.Parallel()
	down, old := status.Error(codes.Unavailable, "connection refused"), status.Error(codes.Unimplemented, "unknown method Publish")
	failed, busy := &cache.Error{Reason: cache.Internal, Text: "it failed"}, &cache.Error{Reason: cache.Busy, Text: "503 Slow Down"}
	refused := &cache.Error{Reason: cache.Malformed, Text: "no go.mod"}
	for name, tt := range map[string]struct {
		a, b  []error
		takes time.Duration
		asked string // the first ones
		want  string // "": it is published
	}{
		"the first":                  {a: []error{nil}, asked: "a"},
		"the first is down":          {a: []error{down}, b: []error{nil}, asked: "a b"},
		"the first fails":            {a: []error{failed}, b: []error{nil}, asked: "a b"},
		"the first is old":           {a: []error{old}, b: []error{nil}, asked: "a b"},
		"both are down for a moment": {a: []error{down, down, nil}, b: []error{down}, asked: "a b a b a"},
		"one is old, one restarts":   {a: []error{down, nil}, b: []error{old}, asked: "a b a"},
		"one dies late":              {a: []error{down, nil}, b: []error{down}, takes: 10 * time.Minute, asked: "a b a"},
		"refused":                    {a: []error{refused}, asked: "a", want: "no go.mod"},
		"busy":                       {a: []error{busy}, asked: "a", want: "503 Slow Down"},
		"both fail":                  {a: []error{failed}, b: []error{failed}, asked: "a b", want: "it failed"},
		"both are old":               {a: []error{old}, b: []error{old}, asked: "a b", want: "upgrade them"},
		"both are down":              {a: []error{down}, b: []error{down}, asked: "a b a b a b", want: "connection refused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := &publishers{says: map[string][]error{"a": tt.a, "b": tt.b}, takes: tt.takes}
				nodes := newNodes(t, "eu//a", "eu//b")
				c := newCluster(t, nodes, func(cfg *cluster.Config) { cfg.Conns = p })
				zip := strings.Repeat("zip", 1<<17)
				began := time.Now()
				resp, err := c.Publish(t.Context(), keptBy(nodes.v, "a"), strings.NewReader(zip), int64(len(zip)))
				if tt.want == "" && (err != nil || resp.GetH1() != zip) || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
					t.Errorf("got %d bytes, %v, want %q", len(resp.GetH1()), err, tt.want)
				}
				if first := strings.Fields(tt.asked); !slices.Equal(p.asked[:min(len(p.asked), len(first))], first) {
					t.Errorf("asked %q, want %q first", p.asked, first)
				}
				if took := time.Since(began); tt.takes == 0 && took > 2*time.Minute {
					t.Errorf("it took %v", took)
				}
			})
		})
	}
}

// keptBy returns a version whose first node is that one.
func keptBy(v *ring.View, id string) module.Version {
	for i := 0; ; i++ {
		version := fmt.Sprintf("v1.%d.0", i)
		if v.Member(v.Next().Ranks("eu", ring.OfVersion("example.com/m", version))[0]).ID == id {
			return module.Version{Path: "example.com/m", Version: version}
		}
	}
}

func TestUploadGoesToTheNodeThatKeepsTheVersion(t *testing.T) {
	t.Parallel()
	ids := []string{"a", "b", "c", "d"}
	p := &publishers{says: map[string][]error{"a": {nil}, "b": {nil}, "c": {nil}, "d": {nil}}}
	nodes := newNodes(t, "eu//a", "eu//b", "eu//c", "eu//d", "us//e")
	c := newCluster(t, nodes, func(cfg *cluster.Config) { cfg.Conns = p })
	for _, id := range ids {
		if _, err := c.Publish(t.Context(), keptBy(nodes.v, id), strings.NewReader("zip"), 3); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(p.asked, ids) {
		t.Errorf("asked %q, want %q", p.asked, ids)
	}
}
