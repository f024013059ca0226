package privateguard_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/privateguard"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const privatePath = "corp.example/m"

// fakeNode is the node n2.
type fakeNode struct {
	ringmodv1.UnimplementedClusterServiceServer
	ringmodv1.UnimplementedCacheServiceServer

	own, learned     string
	offline, failing bool
}

func (n fakeNode) WatchView(_ *ringmodv1.WatchViewRequest, stream ringmodv1.ClusterService_WatchViewServer) error {
	if n.failing {
		return errors.New("failing")
	}
	return stream.Send(&ringmodv1.WatchViewResponse{Private: n.own, LearnedPrivate: n.learned, ChecksPrivate: true})
}

func (n fakeNode) Get(*ringmodv1.GetRequest, ringmodv1.CacheService_GetServer) error {
	if n.offline {
		return wire.Status(&cacheapi.Error{Reason: cacheapi.NotCached})
	}
	return wire.Status(&cacheapi.Error{Reason: cacheapi.NotFound})
}

// handoverTo returns the Handover of n1, for which privatePath is private.
func handoverTo(t *testing.T, n fakeNode) *privateguard.Handover {
	t.Helper()
	l, server := memconn.Listen(1<<16), grpc.NewServer()
	ringmodv1.RegisterClusterServiceServer(server, n)
	ringmodv1.RegisterCacheServiceServer(server, n)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	view := ringtest.Static(ringtest.View(t, ringtest.Node("n2", "eu")))
	set := conns.New(conns.Config{Self: "n1", View: view, Dial: func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }})
	go func() { _ = set.Run(t.Context()) }()
	state := clusterstate.Open(t.Context(), clusterstate.Config{})
	return &privateguard.Handover{Self: "n1", Private: privacy.New("corp.example"), State: func() *clusterstate.State { return state }, Members: view, Conns: set}
}

func TestNodeMayFetchAPrivateModuleOnlyWithEvidence(t *testing.T) {
	t.Parallel()
	list := target.MustParse(privatePath + "/@v/list")
	for name, tt := range map[string]struct {
		node            fakeNode
		allowed, marked bool
	}{
		"own pattern":     {node: fakeNode{own: "corp.example"}, allowed: true, marked: true},
		"learned pattern": {node: fakeNode{own: "other.example", learned: "corp.example"}, allowed: true, marked: true},
		"offline":         {node: fakeNode{offline: true}, allowed: true},
		"another pattern": {node: fakeNode{own: "other.example"}},
		"no response":     {node: fakeNode{failing: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := handoverTo(t, tt.node)
			check := func(err error) {
				lacksPattern := !tt.allowed && !tt.node.failing
				if (err == nil) != tt.allowed || errors.Is(err, privacy.ErrOtherNode) != lacksPattern {
					t.Errorf("%s: got %v", name, err)
				}
			}
			check(h.Check(t.Context(), "n2", privatePath))
			for _, req := range []cacheapi.Request{
				{Target: list, Mode: cacheapi.AllowFill},
				{Target: target.MustParse(privatePath + "/@v/v1.0.0.zip"), Mode: cacheapi.Coordinate},
				{Target: list, Mode: cacheapi.OnlyIfCached, FromRepository: true},
			} {
				_, err := h.Get(t.Context(), "n2", req, wire.Options{}, func(_ context.Context, _ string, sent cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
					if !tt.allowed || sent.Private != tt.marked {
						t.Errorf("%s: sent %+v", name, sent)
					}
					return &cacheapi.Object{}, nil
				})
				check(err)
			}
		})
	}
}

func TestNodeWithoutThePatternServesOnlyCachedFilesAndPublicModules(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := handoverTo(t, fakeNode{})
		const zip = privatePath + "/@v/v1.0.0.zip"
		gone := &cacheapi.Error{Reason: cacheapi.Purged}
		for _, tt := range []struct {
			object         string
			mode, wantMode cacheapi.Mode
			response, want error
		}{
			{"public.example/m/@v/list", cacheapi.AllowFill, cacheapi.AllowFill, nil, nil},
			{privatePath + "/@v/list", cacheapi.OnlyIfCached, cacheapi.OnlyIfCached, nil, nil},
			{zip, cacheapi.AllowFill, cacheapi.OnlyIfCached, nil, nil},
			{zip, cacheapi.AllowFill, cacheapi.OnlyIfCached, gone, gone},
			{zip, cacheapi.AllowFill, cacheapi.OnlyIfCached, &cacheapi.Error{Reason: cacheapi.NotCached}, privacy.ErrOtherNode},
			{zip, cacheapi.AllowFill, cacheapi.OnlyIfCached, &cacheapi.Error{Reason: cacheapi.NotFound}, privacy.ErrOtherNode},
		} {
			req := cacheapi.Request{Target: target.MustParse(tt.object), Mode: tt.mode}
			_, err := h.Get(t.Context(), "n2", req, wire.Options{}, func(_ context.Context, _ string, sent cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
				if sent.Mode != tt.wantMode {
					t.Errorf("%v: sent %+v", tt, sent)
				}
				return nil, tt.response
			})
			if !errors.Is(err, tt.want) {
				t.Errorf("%v: got %v", tt, err)
			}
		}
		if err := errors.Join(h.Check(t.Context(), "n2", "public.example/m"), h.Check(t.Context(), h.Self, privatePath)); err != nil {
			t.Error(err)
		}
		if h.Check(t.Context(), "unknown", privatePath) == nil {
			t.Error("an unknown node may fetch a private module")
		}
	})
}

func TestNodeRefusesAPrivateRequestAfterLosingThePattern(t *testing.T) {
	t.Parallel()
	req := cacheapi.Request{Target: target.MustParse(privatePath + "/@v/list")}
	h := &privateguard.Handover{Private: privacy.New("")}
	if err := h.Admit(req); err != nil {
		t.Errorf("an ordinary request: %v", err)
	}
	req.Private = true
	if _, err := (privateguard.Node{Handover: h}).Get(t.Context(), req); cacheapi.ReasonOf(err) != cacheapi.Busy {
		t.Errorf("got %v, want an error that causes a failover", err)
	}
	h.Private.Learn("corp.example")
	if err := h.Admit(req); err != nil {
		t.Errorf("with the pattern: %v", err)
	}
}

type onlyN2 struct{ *conns.Set }

func (onlyN2) Members() []member.Status {
	return []member.Status{{Entry: ringtest.Node("n2", "eu"), Up: true}}
}
func (onlyN2) Changed() <-chan struct{} { return nil }

func TestSurveyedNodeGetsAMarkedRequestWithoutAnotherCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := handoverTo(t, fakeNode{own: "corp.example"})
		cluster := onlyN2{h.Conns}
		go func() { _ = h.State().Survey(t.Context(), cluster, cluster) }()
		time.Sleep(time.Second)
		h.Conns = handoverTo(t, fakeNode{failing: true}).Conns
		req := cacheapi.Request{Target: target.MustParse(privatePath + "/@v/list"), Mode: cacheapi.AllowFill}
		_, err := h.Get(t.Context(), "n2", req, wire.Options{}, func(_ context.Context, _ string, sent cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
			req = sent
			return &cacheapi.Object{}, nil
		})
		if err != nil || !req.Private {
			t.Errorf("sent %+v: %v", req, err)
		}
	})
}

func TestLearnedPatternNeedsEvidenceWhateverTheCachedRequestReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := handoverTo(t, fakeNode{})
		h.Private = privacy.New("")
		h.Private.Learn("corp.example")
		req := cacheapi.Request{Target: target.MustParse(privatePath + "/@v/v1.0.0.zip"), Mode: cacheapi.AllowFill}
		for reason := range cacheapi.Purged + 1 {
			_, err := h.Get(t.Context(), "n2", req, wire.Options{}, func(_ context.Context, _ string, sent cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
				if sent.Mode != cacheapi.OnlyIfCached {
					t.Errorf("%v: sent %+v", reason, sent)
				}
				return nil, &cacheapi.Error{Reason: reason}
			})
			if err == nil || cacheapi.ReasonOf(err).Absent() != (reason == cacheapi.Purged) {
				t.Errorf("%v: got %v", reason, err)
			}
		}
	})
}
