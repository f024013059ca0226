package gateway_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// Failed requests are still logged individually, and Close logs the pending totals.
func TestSumdbTileRequestsAreLoggedAsOneLinePerClientPerMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tile = "sumdb/sum.golang.org/tile/8/0/001"
		c := newFakeCache(t)
		c.serve(tile, []byte("tile"), cacheapi.Object{})
		c.fail("sumdb/sum.golang.org/tile/8/0/002", &cacheapi.Error{Reason: cacheapi.Broken})
		logger, lines := captureLog(slog.LevelInfo)
		g := newGateway(t, gateway.Config{Cache: c, Logger: logger, Sumdbs: []string{"sum.golang.org"}})
		get := func(name, from string) {
			r := httptest.NewRequest(http.MethodGet, "/"+name, nil)
			r.RemoteAddr = from
			g.ServeHTTP(httptest.NewRecorder(), r)
		}
		for _, from := range []string{"192.0.2.1:1000", "192.0.2.1:1001", "192.0.2.2:1000"} {
			get(tile, from)
		}
		if got := lines(); got != "" {
			t.Errorf("lines before the minute is over: %s", got)
		}
		get("sumdb/sum.golang.org/tile/8/0/002", "192.0.2.1:1000")
		if got := lines(); strings.Count(got, "\n") != 1 || !strings.Contains(got, `"status":502`) {
			t.Errorf("lines of an error: %s", got)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		get(tile, "192.0.2.3:1000")
		g.Close()
		got := lines()
		for _, want := range []string{`"requests":2,"bytes":8,"remote":"192.0.2.1"`, `"requests":1,"bytes":4,"remote":"192.0.2.2"`, `"requests":1,"bytes":4,"remote":"192.0.2.3"`} {
			if !strings.Contains(got, `"msg":"tiles served","path":"/sumdb/sum.golang.org/tile",`+want) {
				t.Errorf("no line has %s: %s", want, got)
			}
		}
		if n := strings.Count(got, "\n"); n != 4 {
			t.Errorf("%d lines, want 4: %s", n, got)
		}
	})
}
