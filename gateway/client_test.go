package gateway_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// testPeers contains the remote address of httptest.NewRequest.
var testPeers = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}

func TestAccessLogHasTheForwardedAddressOnlyFromATrustedProxy(t *testing.T) {
	t.Parallel()
	for want, trusted := range map[string][]netip.Prefix{"192.0.2.1": nil, "198.51.100.7": testPeers} {
		logger, lines := captureLog(slog.LevelInfo)
		do(newGateway(t, gateway.Config{Logger: logger, TrustedProxies: trusted}), http.MethodGet, "/", "X-Forwarded-For", "198.51.100.7")
		var line struct{ Remote string }
		if err := json.Unmarshal([]byte(lines()), &line); err != nil || line.Remote != want {
			t.Errorf("trusting %v: got %q, %v, want %s", trusted, line.Remote, err, want)
		}
	}
}

func TestAccessLogHasTheAddressOfARejectedClient(t *testing.T) {
	t.Parallel()
	logger, lines := captureLog(slog.LevelInfo)
	getWithToken(gatewayWithTokens(t, newFakeCache(t), logger), "wrong", "/git.example.com/team/@v/list")
	var line struct {
		Status int
		Remote string
	}
	if err := json.Unmarshal([]byte(lines()), &line); err != nil || line.Status != http.StatusUnauthorized || line.Remote != "192.0.2.1" {
		t.Errorf("got %+v, %v, want 401 from 192.0.2.1", line, err)
	}
}

func TestReadaheadSeparatesTheClientsBehindAnyProxy(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		trusted   []netip.Prefix
		header    string // formatted with the number of the request
		oneClient bool
	}{
		{nil, "198.51.100.%d", false},
		{testPeers, "198.51.100.%d", false},
		{testPeers, "198.51.100.%d, 203.0.113.1", false},
		{testPeers, "198.51.100.7:%d", true},
		{testPeers, "198.51.100.7, 192.0.2.%d", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &coldCache{}
			g := newGateway(t, gateway.Config{Cache: c, Readahead: true, TrustedProxies: row.trusted})
			defer g.Close()
			for i := range 40 {
				do(g, http.MethodGet, fmt.Sprintf("/example.com/m%02d/@v/v1.0.0.mod", i), "X-Forwarded-For", fmt.Sprintf(row.header, i))
			}
			if n := c.prefetched(target.Info); (n > 0) != row.oneClient {
				t.Errorf("%+v: %d prefetches", row, n)
			}
		})
	}
}

// queuingCache queues each request for 5 s, and lacks the file after 2 s more.
type queuingCache struct{ clients map[queuing.Client]bool }

func (c queuingCache) Get(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
	op := queuing.From(ctx)
	c.clients[op.Client()] = true
	op.BeginWait()
	<-time.After(5 * time.Second)
	op.EndWait()
	<-time.After(2 * time.Second)
	return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
}

func TestAccessLogSeparatesTheQueueFromTheSource(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"list", "v1.0.0.zip"} {
		synctest.Test(t, func(t *testing.T) {
			logger, lines := captureLog(slog.LevelInfo)
			do(newGateway(t, gateway.Config{Logger: logger, Cache: queuingCache{map[queuing.Client]bool{}}}), http.MethodGet, "/example.com/m/@v/"+file)
			var line map[string]any
			if err := json.Unmarshal([]byte(lines()), &line); err != nil || line["queue_ms"] != 5000.0 || line["source_ms"] != 2000.0 {
				t.Errorf("got %v, %v, want 5 s in the queue and 2 s at the source", line, err)
			}
		})
	}
}

func TestOnlyATrustedProxyCanNameTheClientThatQueues(t *testing.T) {
	t.Parallel()
	for want, trusted := range map[int][]netip.Prefix{1: nil, 3: testPeers} {
		synctest.Test(t, func(t *testing.T) {
			c := queuingCache{map[queuing.Client]bool{}}
			g := newGateway(t, gateway.Config{Cache: c, TrustedProxies: trusted})
			for i := range 3 {
				do(g, http.MethodGet, fmt.Sprintf("/example.com/m%d/@v/list", i), "X-Forwarded-For", fmt.Sprint("198.51.100.", i))
			}
			if len(c.clients) != want || c.clients[0] {
				t.Errorf("trusting %v: got clients %v, want %d", trusted, c.clients, want)
			}
		})
	}
}
