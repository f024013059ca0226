package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// holdingWithoutCopy returns n's state for tgt, and fails the test if n has a copy.
func holdingWithoutCopy(t *testing.T, n *node.Node, tgt target.Target) *ringmodv1.Holding {
	t.Helper()
	h, err := n.Holding(t.Context(), tgt)
	if err != nil || h.GetCopy() != nil {
		t.Fatalf("Holding(%s) = %v, %v, want no copy", tgt, h, err)
	}
	return h
}

func TestNodeReportsTheCached404AndLastErrorOfATarget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(nil)
		n, _ := newNode(t, node.Config{Source: up})
		info, list := fileOf(t, "example.com/m", "v1.0.0", target.Info), target.MustParse("example.com/m/@v/list")
		if h := holdingWithoutCopy(t, n, info); h.GetNegative() != nil || h.GetLastError() != nil || h.GetLastErrorAge() != nil {
			t.Errorf("before any request: got %v", h)
		}

		for _, tgt := range []target.Target{info, list} {
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: tgt}); cacheapi.ReasonOf(err) != cacheapi.NotFound {
				t.Fatalf("got %v, want not found", err)
			}
			time.Sleep(20 * time.Second)
			negative := holdingWithoutCopy(t, n, tgt).GetNegative()
			if negative.GetAge().AsDuration() != 20*time.Second || negative.GetTtl().AsDuration() != 40*time.Second ||
				negative.GetError().GetReason() != ringmodv1.Reason_REASON_NOT_FOUND || negative.GetError().GetSource() != "scripted" {
				t.Errorf("%s: got %v, want a 404 from scripted with age 20 s and TTL 40 s", tgt, negative)
			}
			time.Sleep(40 * time.Second)
			h := holdingWithoutCopy(t, n, tgt)
			if h.GetNegative() != nil || h.GetLastError().GetReason() != ringmodv1.Reason_REASON_NOT_FOUND || h.GetLastErrorAge().AsDuration() != time.Minute {
				t.Errorf("%s: got %v, want an expired 404 that is a minute old", tgt, h)
			}
		}

		up.set(func() {
			up.fail = &cacheapi.Error{Reason: cacheapi.Slow, Source: "mirror.example.com", Text: "sent nothing\nfor 30s", RetryAfter: 30 * time.Second}
		})
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: info}); cacheapi.ReasonOf(err) != cacheapi.Slow {
			t.Fatalf("got %v, want slow", err)
		}
		for _, test := range []struct{ wait, age, retry time.Duration }{{20 * time.Second, 20 * time.Second, 10 * time.Second}, {time.Hour, time.Hour + 20*time.Second, 0}} {
			time.Sleep(test.wait)
			h := holdingWithoutCopy(t, n, info)
			got := h.GetLastError()
			if got.GetReason() != ringmodv1.Reason_REASON_UPSTREAM_SLOW || got.GetSource() != "mirror.example.com" || got.GetText() != "sent nothing for 30s" ||
				got.GetRetryAfter().AsDuration() != test.retry || h.GetLastErrorAge().AsDuration() != test.age {
				t.Errorf("got %v, want the error from mirror.example.com with age %v, retry after %v", h, test.age, test.retry)
			}
		}
	})
}

func TestFloodOf404sDisplacesOlder404sButNotARecorded500(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(nil)
		n, _ := newNode(t, node.Config{Source: up})
		request := func(name string) target.Target {
			tgt := fileOf(t, name, "v1.0.0", target.Mod)
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: tgt}); err == nil {
				t.Fatal("got an object")
			}
			return tgt
		}
		up.set(func() { up.fail = &cacheapi.Error{Reason: cacheapi.Broken, Source: "scripted", Text: "500"} })
		broken := request("example.com/broken")
		up.set(func() { up.fail = nil })
		first := request("example.com/first")
		for i := range 5000 {
			request(fmt.Sprintf("example.com/m%d", i))
		}
		last := request("example.com/last")
		time.Sleep(time.Hour)
		for tgt, want := range map[target.Target]bool{broken: true, first: false, last: true} {
			if got := holdingWithoutCopy(t, n, tgt).GetLastError() != nil; got != want {
				t.Errorf("%s: has a recorded error: %v, want %v", tgt.Describe(), got, want)
			}
		}
	})
}
