package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestConcurrentMissesShareOneCacheRequest(t *testing.T) {
	t.Parallel()
	for _, name := range []string{modName, listName} {
		for _, memory := range []int64{0, -1} {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeCache(t)
				c.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
					<-time.After(time.Second)
					return storedObject([]byte("content"), cacheapi.Object{Source: cacheapi.Upstream, TTL: time.Minute}), nil
				})
				g := newGateway(t, gateway.Config{Cache: c, Memory: memory})
				var mu sync.Mutex
				seen := map[string]int{}
				var wg sync.WaitGroup
				for range 200 {
					wg.Go(func() {
						r := do(g, "GET", "/"+name)
						if got := body(t, r); r.StatusCode != http.StatusOK || got != "content" {
							t.Errorf("got %d %q", r.StatusCode, got)
						}
						mu.Lock()
						defer mu.Unlock()
						seen[r.Header.Get("Cache-Status")]++
					})
				}
				wg.Wait()
				if got := len(c.requests()); got != 1 {
					t.Errorf("%s: got %d Gets, want 1", name, got)
				}
				if seen["ringmod; fwd=miss; stored; detail=upstream"] != 1 || seen["ringmod; fwd=miss; collapsed; detail=inflight"] != 199 {
					t.Errorf("%s: got %v, want one miss and 199 collapsed", name, seen)
				}
			})
		}
	}
}

func TestFlightIsCanceledOnlyWhenItsLastClientLeaves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCache(t)
		cancelled := 0
		c.on(modName, func(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
			select {
			case <-time.After(10 * time.Second):
				return storedObject([]byte("content"), cacheapi.Object{}), nil
			case <-ctx.Done():
				cancelled++
				return nil, ctx.Err()
			}
		})
		logger, lines := captureLog(-10)
		g := newGateway(t, gateway.Config{Cache: c, Logger: logger})
		var wg sync.WaitGroup
		get := func(timeout time.Duration, want string) {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				got := getWithContext(ctx, g, "/"+modName)
				if got != want {
					t.Errorf("timeout %v: got %q, want %q", timeout, got, want)
				}
			})
		}
		get(time.Second, "aborted")
		synctest.Wait()
		get(time.Minute, "200 content")
		get(2*time.Second, "aborted")
		wg.Wait()
		if got := len(c.requests()); got != 1 || cancelled != 0 {
			t.Errorf("got %d Gets, %d cancelled, want 1 and none", got, cancelled)
		}
		if got := strings.Count(lines(), `"level":"DEBUG","msg":"request","method":"GET","path":"/`+modName+`","status":499`); got != 2 {
			t.Errorf("got %d debug lines with status 499 in %s, want 2", got, lines())
		}

		// If all clients leave, the flight is canceled and the next request starts a new one.
		g = newGateway(t, gateway.Config{Cache: c})
		get(time.Second, "aborted")
		get(2*time.Second, "aborted")
		wg.Wait()
		synctest.Wait()
		if cancelled != 1 {
			t.Errorf("got %d flights cancelled, want 1", cancelled)
		}
		get(time.Minute, "200 content")
		wg.Wait()
	})
}

// getWithContext returns the status and body of a GET request, or "aborted". The client disconnects
// when ctx ends.
func getWithContext(ctx context.Context, h http.Handler, path string) (got string) {
	w := httptest.NewRecorder()
	defer func() {
		if err, _ := recover().(error); errors.Is(err, http.ErrAbortHandler) {
			got = "aborted" + w.Body.String()
		}
	}()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil).WithContext(ctx))
	return fmt.Sprint(w.Code, " ", w.Body)
}

func TestRequestThatAllowsAFillDoesNotJoinACachedOnlyFlight(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		first, second string
		gets          int
	}{
		{"", "true", 1},
		{"true", "", 2},
		{"true", "true", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCache(t)
			c.on(modName, func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
				<-time.After(time.Second)
				if req.Mode == cacheapi.OnlyIfCached {
					return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
				}
				return storedObject([]byte("content"), cacheapi.Object{}), nil
			})
			g := newGateway(t, gateway.Config{Cache: c})
			var wg sync.WaitGroup
			statuses := make([]int, 2)
			for i, header := range []string{test.first, test.second} {
				wg.Go(func() { statuses[i] = do(g, "GET", "/"+modName, "Disable-Module-Fetch", header).StatusCode })
				synctest.Wait()
			}
			wg.Wait()
			if got := len(c.requests()); got != test.gets {
				t.Errorf("%q then %q: got %d Gets, want %d", test.first, test.second, got, test.gets)
			}
			for i, header := range []string{test.first, test.second} {
				if header == "" && statuses[i] != 200 {
					t.Errorf("%q then %q: the request that allows a fill got %d", test.first, test.second, statuses[i])
				}
			}
		})
	}
}

func TestErrorResponsesAreNotKeptInMemory(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	g := newGateway(t, gateway.Config{Cache: c})
	for _, test := range errorCases {
		c.fail(modName, test.err)
		if r := do(g, "GET", "/"+modName); r.StatusCode != test.status {
			t.Errorf("%s: got %d, want %d", test.name, r.StatusCode, test.status)
		}
	}
	c.serve(modName, []byte("content"), cacheapi.Object{})
	if r := do(g, "GET", "/"+modName); r.StatusCode != http.StatusOK {
		t.Errorf("got %d after errors, want 200", r.StatusCode)
	}
}

func TestListExpiresButNeverRevertsToAnOlderResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCache(t)
		g := newGateway(t, gateway.Config{Cache: c})
		gets := 0
		step := func(after time.Duration, text, age, status string, wantGets int) {
			t.Helper()
			<-time.After(after)
			r := do(g, "GET", "/"+listName)
			if got := body(t, r); got != text {
				t.Errorf("got %q, want %q", got, text)
			}
			checkHeaders(t, r, "Age", age, "Cache-Status", "ringmod; "+status, "ETag", digest(text))
			gets += wantGets
			if got := len(c.requests()); got != gets {
				t.Errorf("%q: got %d Gets, want %d", text, got, gets)
			}
		}
		c.serve(listName, []byte("one"), cacheapi.Object{Age: 20 * time.Second, TTL: 40 * time.Second})
		step(0, "one", "20", "hit; detail=disk", 1)
		step(39*time.Second, "one", "59", "hit; detail=memory", 0)
		c.serve(listName, []byte("two"), cacheapi.Object{Age: time.Second, TTL: time.Minute})
		step(time.Second, "two", "1", "hit; detail=disk", 1)

		// A node that was down returns an older list, so the one in memory is served.
		c.serve(listName, []byte("one"), cacheapi.Object{Age: 5 * time.Minute, TTL: time.Hour})
		step(time.Minute, "two", "61", "fwd=stale; detail=memory", 1)
		step(999*time.Millisecond, "two", "61", "fwd=stale; detail=memory", 0)
		step(time.Millisecond, "two", "62", "fwd=stale; detail=memory", 1)

		// The node returns the same list with a greater age. The gateway keeps its own, smaller
		// age.
		c.serve(listName, []byte("two"), cacheapi.Object{Age: 5 * time.Minute, TTL: 10 * time.Minute})
		step(time.Second, "two", "63", "hit; detail=disk", 1)

		// A list synthesized from a node's cached versions has no age and does not count as newer.
		c.serve(listName, []byte("held"), cacheapi.Object{Stale: true})
		step(10*time.Minute, "two", "663", "fwd=stale; detail=memory", 1)

		// A stale response is served from memory for only a second.
		<-time.After(10 * time.Minute)
		c.serve(listName, []byte("three"), cacheapi.Object{Age: 2 * time.Minute, TTL: time.Minute, Stale: true})
		step(0, "three", "120", "fwd=stale; detail=disk", 1)
		step(900*time.Millisecond, "three", "120", "fwd=stale; detail=memory", 0)
		step(100*time.Millisecond, "three", "120", "fwd=stale; detail=disk", 1)

		// While the Cache fails, the list in memory is served for up to a week.
		for i, reason := range []cacheapi.Reason{cacheapi.Busy, cacheapi.Broken, cacheapi.Slow, cacheapi.NotCached} {
			c.fail(listName, &cacheapi.Error{Reason: reason})
			step(2*time.Second, "three", fmt.Sprint(120+2*(i+1)), "fwd=stale; detail=memory", 1)
		}
		<-time.After(7 * 24 * time.Hour)
		if r := do(g, "GET", "/"+listName); r.StatusCode != http.StatusNotFound {
			t.Errorf("got %d after a week of failures, want the error", r.StatusCode)
		}
	})
}

func TestExpiredListIsNotServedAfterANonTransientError(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.serve(listName, []byte("v1.0.0\n"), cacheapi.Object{})
	g := newGateway(t, gateway.Config{Cache: c})
	do(g, "GET", "/"+listName)
	for reason, want := range map[cacheapi.Reason]int{cacheapi.NotFound: 404, cacheapi.Gone: 404, cacheapi.Denied: 403, cacheapi.Mismatch: 502, cacheapi.Internal: 500} {
		c.fail(listName, &cacheapi.Error{Reason: reason})
		if r := do(g, "GET", "/"+listName); r.StatusCode != want {
			t.Errorf("%v: got %d, want %d", reason, r.StatusCode, want)
		}
	}
}

func TestVerifiedImmutableObjectsAreStillInMemoryAfter1000Hours(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCache(t)
		g := newGateway(t, gateway.Config{Cache: c, Sumdbs: []string{"sum.golang.org"}})
		names := []string{modName, infoName, zipName, "sumdb/sum.golang.org/tile/8/0/001", "sumdb/sum.golang.org/lookup/golang.org/x/mod@v0.20.0"}
		for _, name := range names {
			c.serve(name, []byte(name), cacheapi.Object{Verified: true})
			do(g, "GET", "/"+name)
		}
		<-time.After(1000 * time.Hour)
		for _, name := range names {
			checkHeaders(t, do(g, "GET", "/"+name), "Cache-Status", "ringmod; hit; detail=memory", "Age", "")
		}
		synctest.Wait() // the use of each module file is reported in the background
		got := map[cacheapi.Mode]int{}
		for _, r := range c.requests() {
			got[r.Mode]++
		}
		if want := map[cacheapi.Mode]int{cacheapi.AllowFill: len(names), cacheapi.OnlyIfCached: 3}; !maps.Equal(got, want) {
			t.Errorf("got Gets by mode %v, want %v", got, want)
		}
	})
}

func TestOversizedObjectsAreServedButNotCachedInMemory(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{zipName: 256<<10 + 1, modName: 3 << 20} {
		for _, known := range []bool{true, false} {
			text := strings.Repeat("x", size)
			c := newFakeCache(t)
			c.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
				o := storedObject([]byte(text), cacheapi.Object{ModTime: modTime})
				if !known {
					o.Size = -1
				}
				return o, nil
			})
			g := newGateway(t, gateway.Config{Cache: c})
			for range 2 {
				r := do(g, "GET", "/"+name)
				if got := body(t, r); got != text {
					t.Errorf("%s: got %d bytes, want %d", name, len(got), size)
				}
				checkHeaders(t, r, "Cache-Status", "ringmod; hit; detail=disk")
			}
		}
	}
}

func TestObjectWithAWrongDigestOrSizeCauses500AndIsNotCached(t *testing.T) {
	t.Parallel()
	for name, corrupt := range map[string]func(*cacheapi.Object){
		"digest": func(o *cacheapi.Object) { o.SHA256[0]++ },
		"short":  func(o *cacheapi.Object) { o.Size++ },
		"long":   func(o *cacheapi.Object) { o.Size-- },
	} {
		for _, object := range []string{modName, zipName} {
			c := newFakeCache(t)
			c.on(object, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
				o := storedObject([]byte("content"), cacheapi.Object{})
				corrupt(o)
				return o, nil
			})
			g := newGateway(t, gateway.Config{Cache: c})
			for range 2 {
				if r := do(g, "GET", "/"+object); r.StatusCode != http.StatusInternalServerError {
					t.Errorf("%s of %s: got %d, want 500", name, object, r.StatusCode)
				}
			}
			if got := len(c.requests()); got != 2 {
				t.Errorf("%s of %s: got %d Gets, want 2", name, object, got)
			}
		}
	}
}

// The joining request gets a copy that was stored after the flight started, or else the flight's
// error.
func TestRequestThatJoinedAFailedFlightChecksTheCacheAgain(t *testing.T) {
	t.Parallel()
	for _, stored := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCache(t)
			c.on(modName, func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
				switch {
				case req.Mode == cacheapi.AllowFill:
					<-time.After(10 * time.Second)
					return nil, &cacheapi.Error{Reason: cacheapi.Slow, Source: "upstream", Text: "does not answer"}
				case stored:
					return storedObject([]byte("content"), cacheapi.Object{}), nil
				default:
					return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
				}
			})
			g := newGateway(t, gateway.Config{Cache: c})
			status := map[string]int{}
			var mu sync.Mutex
			var wg sync.WaitGroup
			for _, client := range []string{"first", "joins"} {
				wg.Go(func() {
					r := do(g, "GET", "/"+modName)
					mu.Lock()
					defer mu.Unlock()
					status[client] = r.StatusCode
				})
				time.Sleep(5 * time.Second)
			}
			wg.Wait()
			want := map[string]int{"first": http.StatusGatewayTimeout, "joins": http.StatusGatewayTimeout}
			if stored {
				want["joins"] = http.StatusOK
			}
			if !maps.Equal(status, want) || len(c.requests()) != 2 {
				t.Errorf("copy stored: %v: got %v after %d Gets, want %v after 2", stored, status, len(c.requests()), want)
			}
		})
	}
}
