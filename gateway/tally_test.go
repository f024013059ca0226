package gateway_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestTallyCountsOnlyFailuresThatAffectClients(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	busy := &cacheapi.Error{Reason: cacheapi.Busy, Text: "no node can be reached"}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, tt := range []struct {
		name               string
		path               string
		ctx                context.Context //nolint:containedctx // the request's context
		setup              func(*fakeCache)
		requests, failures uint64
		last               string
	}{
		{"an object", "/" + name, t.Context(), func(f *fakeCache) { f.serve(name, []byte("zip"), cacheapi.Object{}) }, 1, 0, ""},
		{"a missing object", "/" + name, t.Context(), func(f *fakeCache) { f.fail(name, &cacheapi.Error{Reason: cacheapi.NotFound}) }, 1, 0, ""},
		{"a failure", "/" + name, t.Context(), func(f *fakeCache) { f.fail(name, busy) }, 1, 1, "example.com/m@v1.0.0: no node can be reached"},
		{"a broken body", "/" + name, t.Context(), func(f *fakeCache) {
			f.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
				return &cacheapi.Object{Size: 10, Body: &fill{parts: [][]byte{[]byte("some")}, err: errors.New("upstream broke")}}, nil
			})
		}, 1, 1, "example.com/m@v1.0.0: upstream broke"},
		{"the list of a bare host", "/example.com/@v/list", t.Context(), func(f *fakeCache) { f.fail("example.com/@v/list", busy) }, 1, 0, ""},
		{"the zip of a bare host", "/example.com/@v/v1.0.0.zip", t.Context(), func(f *fakeCache) { f.fail("example.com/@v/v1.0.0.zip", busy) }, 1, 1, "example.com@v1.0.0: no node can be reached"},
		{"a client that left", "/" + name, canceled, func(f *fakeCache) { f.fail(name, busy) }, 0, 0, ""},
		{"a readiness probe", "/readyz", t.Context(), func(*fakeCache) {}, 0, 0, ""},
	} {
		f := newFakeCache(t)
		tt.setup(f)
		g := newGateway(t, gateway.Config{Cache: f, Ready: func() error { return errors.New("no node") }})
		func() {
			defer func() { _ = recover() }() // for a broken body, ServeHTTP panics with http.ErrAbortHandler
			g.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(tt.ctx, http.MethodGet, tt.path, nil))
		}()
		got := g.Tally()
		if got.Requests != tt.requests || got.Failures != tt.failures || !strings.HasPrefix(got.LastError, tt.last) || (tt.last == "") != (got.LastError == "") {
			t.Errorf("%s: got %+v, want %d requests, %d failures, the last %q", tt.name, got, tt.requests, tt.failures, tt.last)
		}
	}
}

// The disconnect can appear as a failed write before the request's context is canceled.
func TestTallyExcludesClientsThatDisconnect(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	f := newFakeCache(t)
	f.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		return &cacheapi.Object{Size: 1 << 40, Source: cacheapi.Disk, Body: io.NopCloser(zeros{})}, nil
	})
	g := newGateway(t, gateway.Config{Cache: f})
	done := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer close(done)
		g.ServeHTTP(w, r)
	}))
	defer server.Close()
	resp, err := server.Client().Get(server.URL + "/" + name)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	<-done
	if got := g.Tally(); got != (gateway.Tally{}) {
		t.Errorf("got %+v, want nothing", got)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }
