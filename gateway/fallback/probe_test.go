package fallback

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
)

func TestUpstreamProbePassesOnlyOnSuccessOrNotFound(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]bool{
		http.StatusOK: true, http.StatusNotFound: true, http.StatusGone: true,
		http.StatusUnauthorized: false, http.StatusForbidden: false, http.StatusTooManyRequests: false, http.StatusInternalServerError: false,
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/"+egress.PublicProbe+"/@v/list" {
				t.Errorf("the probe requested %s", r.URL.Path)
			}
			w.WriteHeader(status)
		}))
		t.Cleanup(server.Close)
		client, err := upstream.New(upstream.Config{List: server.URL})
		if err != nil {
			t.Fatal(err)
		}
		if err := (&Cache{Upstream: probeOnly{client, t}}).Check(); (err == nil) != want {
			t.Errorf("status %d: got %v, want available = %v", status, err, want)
		}
	}
}

// probeOnly fails the test if a request is not marked as a probe. An unmarked request could fall
// back to version control, where the probe module does not exist.
type probeOnly struct {
	upstream.Source

	t *testing.T
}

func (p probeOnly) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if o.Purpose != purpose.Probe {
		p.t.Error("the request is not marked as a probe")
	}
	return p.Source.Fetch(ctx, t, v, o)
}
