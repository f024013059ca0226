package gateway_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
)

// Each refresh order causes one request to the Cache, with the order's number. If the response is
// an error or is older than the list in memory, that list is still served.
func TestRefreshOrderReloadsAListOnceWithoutRevertingToAnOlderOne(t *testing.T) {
	t.Parallel()
	f, orders := newFakeCache(t), refresh.New()
	g := newGateway(t, gateway.Config{Cache: f, Refreshes: orders})
	invalidate := func() uint64 {
		issued, err := orders.Give(refresh.Subject{Path: "example.com", Below: true})
		if err != nil {
			t.Fatal(err)
		}
		return issued[0].Number
	}
	check := func(step, want string, wantCalls int, wantSeq uint64) {
		t.Helper()
		got := body(t, do(g, http.MethodGet, "/"+listPath))
		calls := f.requests()
		if got != want || len(calls) != wantCalls || calls[wantCalls-1].Refresh != wantSeq {
			t.Errorf("%s: got %q after requests %+v, want %q, %d requests, refresh %d", step, got, calls, want, wantCalls, wantSeq)
		}
	}
	f.serve(listPath, []byte("v1.0.0\n"), cacheapi.Object{TTL: time.Hour, Age: time.Second})
	check("before", "v1.0.0\n", 1, 0)
	f.serve(listPath, []byte("v1.0.0\nv1.1.0\n"), cacheapi.Object{TTL: time.Hour})
	check("without a refresh", "v1.0.0\n", 1, 0)
	first := invalidate()
	check("after a refresh", "v1.0.0\nv1.1.0\n", 2, first)
	check("again", "v1.0.0\nv1.1.0\n", 2, first)
	f.serve(listPath, []byte("v1.0.0\n"), cacheapi.Object{TTL: time.Hour, Age: time.Minute})
	second := invalidate()
	check("from a node that missed the refresh", "v1.0.0\nv1.1.0\n", 3, second)
	f.fail(listPath, &cacheapi.Error{Reason: cacheapi.Broken, Text: "refused"})
	third := invalidate()
	check("while upstream fails", "v1.0.0\nv1.1.0\n", 4, third)
	check("again while it fails", "v1.0.0\nv1.1.0\n", 4, third)
}

func TestWebhookReturns404WhenDisabled(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Cache: newFakeCache(t)})
	got := do(g, http.MethodPost, "/-/hooks/push")
	if text := body(t, got); got.StatusCode != http.StatusNotFound || text == "" {
		t.Errorf("got %d, %q", got.StatusCode, text)
	}
}
