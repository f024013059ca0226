package gateway_test

import (
	"context"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestUnverifiedFileInMemoryChangesOnlyIfTheNodesHaveOtherContent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCache(t)
		g := newGateway(t, gateway.Config{Cache: f})
		want := func(content string, requests int) {
			t.Helper()
			time.Sleep(2 * time.Minute)
			before, start := len(f.requests()), time.Now()
			for range 3 {
				if got, _ := io.ReadAll(do(g, http.MethodGet, "/"+zipPath).Body); string(got) != content {
					t.Fatalf("got %q, want %q", got, content)
				}
			}
			synctest.Wait()
			if n := len(f.requests()) - before; n != requests || time.Since(start) >= time.Second {
				t.Errorf("%d requests in %v, want %d", n, time.Since(start), requests)
			}
		}
		f.serve(zipPath, []byte("first"), cacheapi.Object{}) // a fill has no hash yet
		want("first", 1)
		want("first", 1)
		f.fail(zipPath, &cacheapi.Error{Reason: cacheapi.NotCached})
		want("first", 1)
		f.on(zipPath, func(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		want("first", 1)
		f.serve(zipPath, []byte("second"), cacheapi.Object{H1: "h1:second", Verified: true})
		want("second", 2)
		want("second", 1) // which tells the nodes that the file is in use
	})
}

func TestHitsOnAVerifiedFileReachTheNodesOnceAMinuteWithoutWaiting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCache(t)
		g := newGateway(t, gateway.Config{Cache: f})
		f.serve(zipPath, []byte("zip"), cacheapi.Object{H1: "h1:zip", Verified: true})
		do(g, http.MethodGet, "/"+zipPath)
		f.on(zipPath, func(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		before := len(f.requests())
		for range 200 {
			time.Sleep(time.Second)
			start := time.Now()
			if got := do(g, http.MethodGet, "/"+zipPath).StatusCode; got != http.StatusOK || time.Since(start) > 0 {
				t.Fatalf("got status %d after %v", got, time.Since(start))
			}
		}
		if n := len(f.requests()) - before; n != 3 {
			t.Errorf("%d requests in 200 s, want 3", n)
		}
	})
}
