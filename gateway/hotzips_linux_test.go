package gateway_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestZipFromMemoryIsServedLikeAStoredOne(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	data := bytes.Repeat([]byte("0123456789"), 50_000)
	synctest.Test(t, func(t *testing.T) {
		var downloads atomic.Int64
		f := newFakeCache(t)
		f.serve(name, data, cacheapi.Object{ModTime: time.Now(), Private: true})
		g := newGateway(t, gateway.Config{Cache: f, ZipMemory: 1 << 20, Downloaded: func(module.Version, string, time.Time) { downloads.Add(1) }})
		defer g.Close()
		requests := [][]string{
			{http.MethodHead},
			{http.MethodGet, "Range", "bytes=400001-400004"},
			{http.MethodGet, "If-None-Match", digest(string(data))},
			{http.MethodGet},
			{http.MethodGet},
			{http.MethodGet},
		}
		var stored []*response
		for _, r := range requests {
			stored = append(stored, do(g, r[0], "/"+name, r[1:]...))
		}
		synctest.Wait()
		calls, counted := len(f.requests()), downloads.Load()
		for i, r := range requests {
			got, want := do(g, r[0], "/"+name, r[1:]...), stored[i]
			if got.StatusCode != want.StatusCode || body(t, got) != body(t, want) {
				t.Errorf("%v: got status %d, want %d and the same body", r, got.StatusCode, want.StatusCode)
			}
			checkHeaders(t, got, "Cache-Status", "ringmod; hit; detail=memory")
			for _, key := range []string{"Cache-Control", "Etag", "Last-Modified", "Content-Length", "Content-Range", "Accept-Ranges"} {
				checkHeaders(t, got, key, want.Header.Get(key))
			}
		}
		if len(f.requests()) != calls || downloads.Load() != 2*counted {
			t.Errorf("%d further requests to the cache, and %d of %d downloads recorded", len(f.requests())-calls, downloads.Load()-counted, counted)
		}

		g.Drop(func(dropped string) bool { return dropped == name })
		checkHeaders(t, do(g, http.MethodGet, "/"+name), "Cache-Status", "ringmod; hit; detail=disk")
	})
}

func TestZipIsNotLoadedWhileItIsBeingFetched(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	data := make([]byte, 500_000)
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCache(t)
		f.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
			return &cacheapi.Object{Size: int64(len(data)), Source: cacheapi.Inflight, Body: &fill{parts: [][]byte{data}}}, nil
		})
		g := newGateway(t, gateway.Config{Cache: f, ZipMemory: 1 << 20})
		defer g.Close()
		const clients = 5
		for range clients {
			do(g, http.MethodGet, "/"+name)
		}
		if synctest.Wait(); len(f.requests()) != clients {
			t.Errorf("got %d requests to the cache, want %d", len(f.requests()), clients)
		}
	})
}

func TestZipInMemoryIsFetchedAgainIfNoNodeHasIt(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	for upstream, wantMemory := range map[string]bool{"same": true, "changed": false, "gone": true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeCache(t)
			data := make([]byte, 500_000)
			g := gatewayWithHotZip(t, f, name, data, nil)
			var fills atomic.Int64
			f.on(name, func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
				if req.Mode == cacheapi.OnlyIfCached {
					return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
				}
				fills.Add(1)
				switch upstream {
				case "gone":
					return nil, &cacheapi.Error{Reason: cacheapi.Gone}
				case "changed":
					return &cacheapi.Object{Size: -1, Body: &fill{parts: [][]byte{data, {1}}}}, nil
				}
				return &cacheapi.Object{Size: -1, Body: &fill{parts: [][]byte{data}}}, nil
			})
			time.Sleep(time.Minute)
			do(g, http.MethodGet, "/"+name)
			if synctest.Wait(); fills.Load() != 1 {
				t.Errorf("%s: %d fetches, want 1", upstream, fills.Load())
			}
			if got := do(g, http.MethodGet, "/"+name).Header.Get("Cache-Status") == "ringmod; hit; detail=memory"; got != wantMemory {
				t.Errorf("%s: served from memory: %t, want %t", upstream, got, wantMemory)
			}
		})
	}
}

func gatewayWithHotZip(t *testing.T, f *fakeCache, name string, data []byte, log *slog.Logger) *gateway.Gateway {
	t.Helper()
	f.serve(name, data, cacheapi.Object{})
	g := newGateway(t, gateway.Config{Cache: f, ZipMemory: 1 << 20, Logger: log})
	t.Cleanup(func() { g.Close() })
	for range 3 {
		do(g, http.MethodGet, "/"+name)
	}
	synctest.Wait()
	return g
}

// stalledSocket is a response to a client that reads nothing. Like a socket, it blocks before its buffer
// is full, and so accepts more data in the next call.
type stalledSocket struct {
	*httptest.ResponseRecorder

	deadline time.Time
	room     int64
}

func (s *stalledSocket) SetWriteDeadline(deadline time.Time) error {
	s.deadline = deadline
	return nil
}

func (s *stalledSocket) ReadFrom(src io.Reader) (int64, error) {
	n, _ := io.CopyN(io.Discard, src, min(s.room, 100_000))
	s.room -= n
	time.Sleep(time.Until(s.deadline))
	return n, &net.OpError{Op: "readfrom", Err: os.ErrDeadlineExceeded}
}

func TestStalledSendfileEndsAfterAMinuteWithoutAWarning(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	synctest.Test(t, func(t *testing.T) {
		var warnings bytes.Buffer
		g := gatewayWithHotZip(t, newFakeCache(t), name, make([]byte, 500_000), slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn})))
		start := time.Now()
		defer func() {
			if p, took := recover(), time.Since(start); p != http.ErrAbortHandler || took < time.Minute || took > 70*time.Second { //nolint:errorlint // a panic value
				t.Errorf("the response ended with %v after %v, want an abort after about a minute", p, took)
			}
			if warnings.Len() > 0 {
				t.Errorf("unexpected warning: %s", &warnings)
			}
		}()
		g.ServeHTTP(&stalledSocket{ResponseRecorder: httptest.NewRecorder(), room: 200_000}, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/"+name, nil))
	})
}
