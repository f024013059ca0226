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
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// publishers fakes the nodes' Publish RPC. Each node returns its results in order and then repeats
// the last one.
type publishers struct {
	mu      sync.Mutex
	results map[string][]error
	delay   time.Duration // duration of each call
	called  []string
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
	s.data = append(s.data, m.(*ringmodv1.PublishRequest).GetData()...)
	return nil
}

func (*publishStream) CloseSend() error { return nil }

func (s *publishStream) RecvMsg(m any) error {
	time.Sleep(s.delay)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.called = append(s.called, s.id)
	results := s.results[s.id]
	if len(results) > 1 {
		s.results[s.id] = results[1:]
	}
	if results[0] == nil {
		m.(*ringmodv1.PublishResponse).H1 = string(s.data)
	}
	return wire.Status(results[0])
}

func TestPublishFailsOverOnNodeFailuresButNotOnRejections(t *testing.T) {
	t.Parallel()
	down := status.Error(codes.Unavailable, "connection refused")
	failed, busy := &cacheapi.Error{Reason: cacheapi.Internal, Text: "it failed"}, &cacheapi.Error{Reason: cacheapi.Busy, Text: "503 Slow Down"}
	refused := &cacheapi.Error{Reason: cacheapi.Malformed, Text: "no go.mod"}
	for name, tt := range map[string]struct {
		a, b  []error
		delay time.Duration
		calls string // the first nodes called, in order
		want  string // error substring; empty for success
	}{
		"the first":                  {a: []error{nil}, calls: "a"},
		"the first is down":          {a: []error{down}, b: []error{nil}, calls: "a b"},
		"the first fails":            {a: []error{failed}, b: []error{nil}, calls: "a b"},
		"both are down for a moment": {a: []error{down, down, nil}, b: []error{down}, calls: "a b a b a"},
		"one dies late":              {a: []error{down, nil}, b: []error{down}, delay: 10 * time.Minute, calls: "a b a"},
		"refused":                    {a: []error{refused}, calls: "a", want: "no go.mod"},
		"busy":                       {a: []error{busy}, calls: "a", want: "503 Slow Down"},
		"both fail":                  {a: []error{failed}, b: []error{failed}, calls: "a b", want: "it failed"},
		"both are down":              {a: []error{down}, b: []error{down}, calls: "a b a b a b", want: "connection refused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := &publishers{results: map[string][]error{"a": tt.a, "b": tt.b}, delay: tt.delay}
				nodes := newNodes(t, "eu//a", "eu//b")
				c := newCluster(t, nodes, func(cfg *cluster.Config) { cfg.Conns = p })
				zip := strings.Repeat("zip", 1<<17)
				began := time.Now()
				resp, err := c.Publish(t.Context(), versionOwnedBy(nodes.v, "a"), strings.NewReader(zip), int64(len(zip)))
				if tt.want == "" && (err != nil || resp.GetH1() != zip) || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
					t.Errorf("got %d bytes, %v, want %q", len(resp.GetH1()), err, tt.want)
				}
				if first := strings.Fields(tt.calls); !slices.Equal(p.called[:min(len(p.called), len(first))], first) {
					t.Errorf("called %q, want %q first", p.called, first)
				}
				if took := time.Since(began); tt.delay == 0 && took > 2*time.Minute {
					t.Errorf("it took %v", took)
				}
			})
		})
	}
}

// versionOwnedBy returns a module version for which the given node ranks first.
func versionOwnedBy(v *ring.View, id string) module.Version {
	for i := 0; ; i++ {
		version := fmt.Sprintf("v1.%d.0", i)
		if v.Member(v.Next().Ranks("eu", ring.OfVersion("example.com/m", version))[0]).ID == id {
			return module.Version{Path: "example.com/m", Version: version}
		}
	}
}

func TestPublishGoesToTheFirstReplicaOfTheVersion(t *testing.T) {
	t.Parallel()
	ids := []string{"a", "b", "c", "d"}
	p := &publishers{results: map[string][]error{"a": {nil}, "b": {nil}, "c": {nil}, "d": {nil}}}
	nodes := newNodes(t, "eu//a", "eu//b", "eu//c", "eu//d", "us//e")
	c := newCluster(t, nodes, func(cfg *cluster.Config) { cfg.Conns = p })
	for _, id := range ids {
		if _, err := c.Publish(t.Context(), versionOwnedBy(nodes.v, id), strings.NewReader("zip"), 3); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(p.called, ids) {
		t.Errorf("called %q, want %q", p.called, ids)
	}
}
