package conns_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type smallStream = grpc.BidiStreamingServer[ringmodv1.GetSmallRequest, ringmodv1.GetSmallResponse]

// laneServer serves GetSmall streams (lanes), and counts lanes and responses. It responds to each
// request with the test object, or with a cache miss if the misses field is set.
type laneServer struct {
	opened, responses atomic.Int64
	endAfter          int64 // the lane ends after this many responses; 0 means never
	misses            bool
}

func (l *laneServer) serve(stream smallStream) error {
	l.opened.Add(1)
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		resp := &ringmodv1.GetSmallResponse{Id: req.GetId()}
		if !l.misses {
			resp.Header = headerOf(func(h *ringmodv1.Header) { h.Inline = data }).GetHeader()
		}
		if err := stream.Send(resp); err != nil {
			return err
		}
		if n := l.responses.Add(1); n == l.endAfter {
			return nil
		}
	}
}

// getMod requests a go.mod from n1 with AllowFill and checks its size.
func getMod(t *testing.T, s *conns.Set) {
	t.Helper()
	parsed, err := target.Parse("example.com/m/@v/v1.0.0.mod")
	if err != nil {
		t.Fatal(err)
	}
	obj, err := s.Get(t.Context(), "n1", cacheapi.Request{Target: parsed, Mode: cacheapi.AllowFill}, wire.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if obj.Size != int64(len(data)) {
		t.Errorf("got %d bytes, want %d", obj.Size, len(data))
	}
	obj.Body.Close()
}

// A lane is one GetSmall stream shared by many requests. Small objects use it once the connection
// is established. They fall back to Get if the peer is in another region or does not implement
// GetSmall, or if the lane reports a miss or has ended.
func TestSmallObjectsShareALaneOrFallBackToSeparateCalls(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		region        string
		lanes         *laneServer
		calls, opened int64 // expected numbers of Get calls and of lanes opened during the first five requests
		later         int64 // expected number of Get calls for a sixth request, made 2 s later
	}{
		"lane":           {"eu", &laneServer{}, 1, 1, 0},
		"far":            {"us", &laneServer{}, 5, 0, 1},
		"none":           {"eu", nil, 5, 0, 1},
		"miss":           {"eu", &laneServer{misses: true}, 5, 1, 1},
		"ends after one": {"eu", &laneServer{endAfter: 1}, 4, 1, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var w network
			n := w.start(t, "n1:1", inline())
			counts := test.lanes
			if counts == nil {
				counts = &laneServer{}
			} else {
				n.small = counts.serve
			}
			s := start(t, conns.Config{Self: "g1", Region: test.region, View: newView(entry("n1")), Dial: w.dial})
			for range 5 {
				getMod(t, s)
				synctest.Wait()
				if got := s.Stats("n1").InFlight; got != 0 {
					t.Errorf("%s: %d in flight", name, got)
				}
			}
			if got := n.gets.Load(); got != test.calls || counts.opened.Load() != test.opened {
				t.Errorf("%s: %d calls and %d lanes, want %d and %d", name, got, counts.opened.Load(), test.calls, test.opened)
			}
			time.Sleep(2 * time.Second)
			getMod(t, s)
			if got := n.gets.Load() - test.calls; got != test.later {
				t.Errorf("%s: %d calls later, want %d", name, got, test.later)
			}
		})
	}
}

func TestLaneDoesNotKeepARemovedMemberConnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var w network
		n := w.start(t, "n1:1", inline())
		n.small = (&laneServer{}).serve
		v := newView(entry("n1"))
		s := start(t, conns.Config{Self: "g1", Region: "eu", View: v, Dial: w.dial})
		getMod(t, s)
		getMod(t, s)
		v.drop("n1")
		time.Sleep(3 * time.Second)
		if got := n.conns(); got != 0 {
			t.Errorf("%d connections to a member that has left", got)
		}
	})
}
