package gateway_test

import (
	"bytes"
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cache"
)

func TestZipFromMemoryIsServedLikeAStoredOne(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	data := bytes.Repeat([]byte("0123456789"), 50_000)
	synctest.Test(t, func(t *testing.T) {
		var downloads atomic.Int64
		f := newFakeCache(t)
		f.serve(name, data, cache.Object{ModTime: time.Now(), Private: true})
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
		f.on(name, func(context.Context, cache.Request) (*cache.Object, error) {
			return &cache.Object{Size: int64(len(data)), Source: cache.Inflight, Body: &fill{parts: [][]byte{data}}}, nil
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
