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
		want("second", 0)
	})
}
