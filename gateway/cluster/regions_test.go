package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

func TestFallbackToOtherRegionsDependsOnTheKindOfFailure(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	tests := []struct {
		name   string
		target string
		setup  func(f *fakeNodes)
		source cacheapi.Source
		want   cacheapi.Reason
		took   time.Duration
		ok     bool
	}{
		{"our region is dead, another has it", zipName, func(f *fakeNodes) {
			f.nodes["e1"].err, f.nodes["u1"].objects[zipName] = unavailable, data
		}, cacheapi.Region, 0, 0, true},
		{"our region is down, another fills", zipName, func(f *fakeNodes) {
			f.nodes["e1"].down = true
		}, cacheapi.Upstream, 0, 0, true},
		{"our region reaches neither upstream nor other regions", zipName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr = &cacheapi.Error{Reason: cacheapi.Slow, Unreachable: true}
		}, cacheapi.Upstream, 0, 0, true},
		{"upstream is rate limiting", zipName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr = &cacheapi.Error{Reason: cacheapi.Busy, Source: "proxy.example"}
		}, 0, cacheapi.Busy, 0, false},
		{"no region reaches upstream", zipName, func(f *fakeNodes) {
			for _, n := range f.nodes {
				n.fillErr = &cacheapi.Error{Reason: cacheapi.Slow, Unreachable: true}
			}
		}, 0, cacheapi.Slow, 0, false},
		{"the nearest first", zipName, func(f *fakeNodes) {
			f.nodes["e1"].down, f.nodes["u1"].err = true, cacheError(cacheapi.Internal)
			f.nodes["a1"].objects[zipName] = data
		}, cacheapi.Region, 0, 0, true},
		{"missing upstream, cached in another region", zipName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].objects[zipName] = cacheError(cacheapi.NotFound), data
		}, cacheapi.Region, 0, 0, true},
		{"upstream is broken, another region has it", modName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].objects[modName], f.nodes["a1"].delay = cacheError(cacheapi.Broken), data, time.Second
		}, cacheapi.Region, 0, time.Second, true},
		{"upstream is broken, cached on a node marked down", modName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].objects[modName], f.nodes["a1"].down = cacheError(cacheapi.Broken), data, true
		}, cacheapi.Region, 0, 0, true},
		{"gone upstream, cached on a node marked down", zipName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].objects[zipName], f.nodes["a1"].down = cacheError(cacheapi.Gone), data, true
		}, cacheapi.Region, 0, 0, true},
		{"a cached list does not wait for a node that seems dead", listName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].down, f.nodes["a1"].silent = cacheError(cacheapi.Broken), true, true
			f.nodes["u1"].objects[listName], f.nodes["u1"].age = data, time.Hour
		}, cacheapi.Region, 0, 0, true},
		{"upstream is broken, other regions are unresponsive", modName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].silent, f.nodes["u1"].silent = cacheError(cacheapi.Broken), true, true
		}, 0, cacheapi.Broken, 2 * time.Second, false},
		{"upstream is broken, none has it", modName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["u1"].err = cacheError(cacheapi.Slow), unavailable
		}, 0, cacheapi.Slow, 0, false},
		{"another region returns Gone while a third has it", modName, func(f *fakeNodes) {
			f.nodes["e1"].err, f.nodes["u1"].fillErr, f.nodes["a1"].objects[modName] = unavailable, cacheError(cacheapi.Gone), data
		}, cacheapi.Region, 0, 0, true},
		{"a missing list is final", listName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr, f.nodes["a1"].objects[listName] = cacheError(cacheapi.NotFound), data
		}, 0, cacheapi.NotFound, 0, false},
		{"the freshest list", listName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr = cacheError(cacheapi.Broken)
			f.nodes["u1"].objects[listName], f.nodes["u1"].age = data[:100], time.Hour
			f.nodes["a1"].objects[listName], f.nodes["a1"].age, f.nodes["a1"].delay = data, time.Minute, time.Second
		}, cacheapi.Region, 0, time.Second, true},
		{"an older list that comes later", listName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr = cacheError(cacheapi.Broken)
			f.nodes["u1"].objects[listName], f.nodes["u1"].age = data, time.Minute
			f.nodes["a1"].objects[listName], f.nodes["a1"].age, f.nodes["a1"].delay = data[:100], time.Hour, time.Second
		}, cacheapi.Region, 0, time.Second, true},
		{"a synthesized list that comes later", listName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr = cacheError(cacheapi.Broken)
			f.nodes["u1"].objects[listName], f.nodes["u1"].age = data, time.Hour
			f.nodes["a1"].objects[listName], f.nodes["a1"].undated, f.nodes["a1"].delay = data[:100], true, time.Second
		}, cacheapi.Region, 0, time.Second, true},
		{"the freshest list that comes in time", listName, func(f *fakeNodes) {
			f.nodes["e1"].fillErr = cacheError(cacheapi.Busy)
			f.nodes["e1"].err = cacheError(cacheapi.Broken)
			f.nodes["u1"].objects[listName], f.nodes["u1"].age = data, time.Hour
			f.nodes["a1"].objects[listName], f.nodes["a1"].age, f.nodes["a1"].delay = data[:100], time.Minute, time.Minute
		}, cacheapi.Region, 0, 2 * time.Second, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newNodes(t, "eu/a/e1", "us/a/u1", "asia/a/a1")
				f.nodes["u1"].stats.RTT, f.nodes["a1"].stats.RTT = 80*time.Millisecond, 200*time.Millisecond
				f.upstream[test.target] = data
				test.setup(f)
				start := time.Now()
				got, obj, err := get(t, newCluster(t, f, nil), request(t, test.target))
				if test.ok && (err != nil || !bytes.Equal(got, data) || obj.Source != test.source) {
					t.Errorf("got %d bytes, %+v, %v, want source %v", len(got), obj, err, test.source)
				}
				if !test.ok && !reasonIs(err, test.want) {
					t.Errorf("got %v, want %v", err, test.want)
				}
				if took := time.Since(start); took != test.took {
					t.Errorf("took %v, want %v", took, test.took)
				}
			})
		})
	}
}

// The cached copy must match the bytes already sent to the client. A small zip is buffered, so no
// bytes have been sent when its fill fails, and the copy may even differ in size.
func TestFillThatFailsMidBodyFallsBackToAMatchingCopy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		size    int  // size of the cached copy
		shorter bool // upstream's content is 10 bytes shorter
		at      int64
		ok      bool
	}{
		"small, at its first byte": {1000, false, 1, true},
		"small, of another size":   {200 << 10, true, 100_000, true},
		"large":                    {300 << 10, false, 100_000, true},
		"large, at its last byte":  {300 << 10, false, 300<<10 - 1, true},
		"large, of another size":   {300 << 10, true, 100_000, false},
		"large, of other bytes":    {300 << 10, false, -100_000, false},
	} {
		for _, reason := range []cacheapi.Reason{cacheapi.Broken, cacheapi.Slow, cacheapi.Mismatch, cacheapi.NotFound} {
			withAndWithoutSpool(t, func(t spoolTest) {
				data := pattern(tt.size)
				f := newNodes(t, "eu/a/e1", "us/a/u1", "asia/a/a1")
				f.nodes["a1"].objects[zipName] = data
				e1 := f.nodes["e1"]
				e1.breakAt, e1.breakErr = tt.at, cacheError(reason)
				f.upstream[zipName] = data
				if tt.shorter {
					f.upstream[zipName] = data[:len(data)-10]
				}
				if tt.at < 0 {
					f.upstream[zipName], e1.breakAt = append([]byte{1}, data[1:]...), -tt.at
				}
				got, _, err := get(t, newCluster(t, f, t.change), request(t, zipName))
				if tt.ok && (err != nil || !bytes.Equal(got, data)) {
					t.Errorf("%s, %v: got %d bytes, %v, want all", name, reason, len(got), err)
				}
				if !tt.ok && !reasonIs(err, reason) {
					t.Errorf("%s, %v: got %v", name, reason, err)
				}
			})
		}
	}
}

// Upstream's content is truncated and the filling node fails, but another region has a good copy.
func TestSmallZipIsServedFromAnotherRegionIfItsNodeFailsMidFill(t *testing.T) {
	t.Parallel()
	withAndWithoutSpool(t, func(t spoolTest) {
		data := pattern(1000)
		f := newNodes(t, "eu/a/e1", "us/a/u1")
		f.nodes["u1"].objects[zipName] = data
		f.upstream[zipName] = data[:900]
		f.nodes["e1"].breakAt, f.nodes["e1"].breakErr = 1, cacheError(cacheapi.Internal)
		got, _, err := get(t, newCluster(t, f, t.change), request(t, zipName))
		if err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %d bytes, %v, want all of the copy", len(got), err)
		}
	})
}

// fakeUpstream is an Upstream that serves objects from a map and counts calls.
type fakeUpstream struct {
	objects map[string][]byte
	calls   int
	panics  bool
	short   bool // bodies are one byte shorter than their declared size
}

func (u *fakeUpstream) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	u.calls++
	data, ok := u.objects[req.Target.String()]
	switch {
	case u.panics:
		panic("upstream")
	case !ok:
		return nil, cacheError(cacheapi.NotFound)
	}
	body := data
	if u.short {
		body = data[:len(data)-1]
	}
	return &cacheapi.Object{Size: int64(len(data)), Source: cacheapi.Upstream, Body: io.NopCloser(bytes.NewReader(body))}, nil
}

func TestGatewayFetchesOnlyPublicModulesFromUpstreamWhileNodesAreDown(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	tests := []struct {
		name  string
		req   cacheapi.Request
		setup func(f *fakeNodes)
		want  cacheapi.Reason
		ok    bool
		calls int
	}{
		{"zip", request(t, zipName), func(*fakeNodes) {}, 0, true, 1},
		{"list", request(t, listName), func(*fakeNodes) {}, 0, true, 1},
		{"absent", request(t, modName), func(*fakeNodes) {}, cacheapi.NotFound, false, 1},
		{"private", request(t, "corp.example.com/x/@v/v1.0.0.zip"), func(*fakeNodes) {}, cacheapi.Busy, false, 0},
		{"private lookup", request(t, "sumdb/sum.golang.org/lookup/corp.example.com/x@v1.0.0"), func(*fakeNodes) {}, cacheapi.Busy, false, 0},
		{"no fill", cacheapi.Request{Target: mustParse(t, zipName), Mode: cacheapi.OnlyIfCached}, func(*fakeNodes) {}, cacheapi.Busy, false, 0},
		{"busy is not dead", request(t, zipName), func(f *fakeNodes) { f.nodes["n1"].err = cacheError(cacheapi.Busy) }, cacheapi.Busy, false, 0},
		{"a node responds", request(t, zipName), func(f *fakeNodes) { f.nodes["n1"].err = cacheError(cacheapi.Slow) }, cacheapi.Slow, false, 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newNodes(t, "eu/a/n1", "eu/a/n2", "us/a/u1")
				for _, n := range f.nodes {
					n.err = unavailable
				}
				for _, id := range f.ranks(test.req.Target.String())[:1] {
					f.nodes["n1"], f.nodes[id] = f.nodes[id], f.nodes["n1"]
				}
				u := &fakeUpstream{objects: map[string][]byte{zipName: data, listName: data, "corp.example.com/x/@v/v1.0.0.zip": data}}
				test.setup(f)
				c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream, cfg.Private = u, "corp.example.com" })
				got, obj, err := get(t, c, test.req)
				if test.ok && (err != nil || !bytes.Equal(got, data) || obj.Source != cacheapi.Upstream) || !test.ok && !reasonIs(err, test.want) {
					t.Errorf("got %d bytes, %v, want ok %t, %v", len(got), err, test.ok, test.want)
				}
				if u.calls != test.calls {
					t.Errorf("got %d upstream requests, want %d", u.calls, test.calls)
				}
				if !test.ok {
					return
				}
				_, obj, err = get(t, c, test.req)
				if !test.req.Target.Kind.Immutable() { // mutable objects are cached by the gateway, not by Cluster
					if err != nil || u.calls != 2 || obj.Unverified {
						t.Errorf("repeated request: %v, %d upstream requests, unverified %t", err, u.calls, obj.Unverified)
					}
					return
				}
				for _, want := range []int{1, 1, 2} {
					if got, obj, err = get(t, c, test.req); err != nil || !bytes.Equal(got, data) || !obj.Unverified || u.calls != want {
						t.Errorf("repeated request: %d bytes, %v, unverified %t, %d upstream requests, want %d", len(got), err, obj.Unverified, u.calls, want)
					}
					time.Sleep(40 * time.Second)
				}
				for _, n := range f.nodes {
					n.err = nil
				}
				f.upstream[test.req.Target.String()] = data[1:]
				if got, _, err = get(t, c, test.req); err != nil || !bytes.Equal(got, data[1:]) {
					t.Errorf("after the outage: %d bytes, %v, want the nodes' content", len(got), err)
				}
			})
		})
	}
}

func TestTruncatedBodyFromADirectUpstreamFetchIsAnError(t *testing.T) {
	t.Parallel()
	withAndWithoutSpool(t, func(t spoolTest) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].err = unavailable
		u := &fakeUpstream{objects: map[string][]byte{zipName: pattern(300 << 10), modName: pattern(100)}, short: true}
		c := newCluster(t, f, func(cfg *cluster.Config) {
			cfg.Upstream = u
			if t.change != nil {
				t.change(cfg)
			}
		})
		for _, name := range []string{zipName, modName} {
			if got, _, err := get(t, c, request(t, name)); err == nil {
				t.Errorf("%s: got %d bytes and no error", name, len(got))
			}
		}
	})
}

func TestBusyErrorExplainsWhyNoNodeIsAvailable(t *testing.T) {
	t.Parallel()
	text := func(err error) string {
		e, _ := errors.AsType[*cacheapi.Error](err)
		if e == nil || e.Reason != cacheapi.Busy || e.RetryAfter == 0 {
			t.Errorf("got %v, want Busy with RetryAfter", err)
			return ""
		}
		return e.Text
	}
	for _, name := range []string{zipName, modName, listName} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1", "eu/a/n2", "us/a/u1")
			for _, n := range f.nodes {
				n.err, n.down = unavailable, true
			}
			c := newCluster(t, f, nil)
			_, _, err := get(t, c, request(t, name))
			if got, want := text(err), "no node of cluster test is reachable (3 known, 0 up)"; got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
			if !errors.Is(err, unavailable) {
				t.Errorf("%s: %v does not wrap the cause", name, err)
			}
			if got, want := text(c.Ready()), "no node of cluster test is reachable (3 known, 0 up)"; got != want {
				t.Errorf("ready: got %q, want %q", got, want)
			}
			f.change("u1", func(n *fakeNode) { n.down = false })
			if err := c.Ready(); err != nil {
				t.Errorf("ready: got %v with a node that is up", err)
			}
			_, _, err = get(t, c, request(t, name))
			if got, want := text(err), "no node of cluster test can serve the request (3 known, 1 up)"; got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		})
		synctest.Test(t, func(t *testing.T) {
			u := &fakeUpstream{objects: map[string][]byte{name: []byte("x")}}
			for what, f := range map[string]*fakeNodes{"no view": {t: t}, "an empty view": newNodes(t)} {
				c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream = u })
				_, _, err := get(t, c, request(t, name))
				if got := text(err); !strings.Contains(got, "--join") || text(c.Ready()) != got {
					t.Errorf("%s: got %q, ready %v", what, got, c.Ready())
				}
			}
			if u.calls > 0 {
				t.Error("upstream was used before any node was discovered")
			}
		})
	}
}

func TestRequestSurvivesABriefNodeOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[modName] = []byte("m")
		f.nodes["n1"].err = unavailable
		time.AfterFunc(200*time.Millisecond, func() { f.change("n1", func(n *fakeNode) { n.err = nil }) })
		start := time.Now()
		checkGet(t, newCluster(t, f, nil), request(t, modName), []byte("m"))
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("took %v", took)
		}
	})
}

func TestRequestSurvivesABriefFillFailureOnTheOnlyReachableNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, modName, 1)
		f.upstream[modName] = []byte("m")
		for _, id := range ranks[:2] { // the coordinator is unreachable; the error of rank 1 is replaced below
			f.nodes[id].err = unavailable
		}
		f.nodes[ranks[2]].down = true
		f.nodes[ranks[1]].err, f.nodes[ranks[1]].fillErr = nil, cacheError(cacheapi.Internal)
		time.AfterFunc(10*time.Millisecond, func() { f.change(ranks[1], func(n *fakeNode) { n.fillErr = nil }) })
		checkGet(t, newCluster(t, f, nil), request(t, modName), []byte("m"))
	})
}

func TestRequestsFailImmediatelyAfterAWaitForNodesHasTimedOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[modName] = []byte("m")
		setErr := func(err error) { f.change("n1", func(n *fakeNode) { n.err = err }) }
		c := newCluster(t, f, nil)
		waits := func(want bool) {
			t.Helper()
			start := time.Now()
			if _, _, err := get(t, c, request(t, modName)); !reasonIs(err, cacheapi.Busy) {
				t.Errorf("got %v, want Busy", err)
			}
			if took := time.Since(start); (took > 0) != want || took > 16*time.Second {
				t.Errorf("took %v, want a wait %t", took, want)
			}
		}
		setErr(unavailable)
		waits(true)
		for range 30 {
			waits(false)
			time.Sleep(time.Second)
		}
		time.Sleep(10 * time.Second)
		waits(true)
		waits(false)
		setErr(nil)
		checkGet(t, c, request(t, modName), []byte("m"))
		setErr(unavailable)
		waits(true)
	})
}

func TestNoNodeIsCalledAfterTheCallersDeadline(t *testing.T) {
	t.Parallel()
	for _, name := range []string{zipName, modName, listName} {
		for _, whole := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f := newNodes(t, "eu/a/n1", "eu/a/n2")
				for _, n := range f.nodes {
					n.silent = true
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				req := request(t, name)
				req.Whole = whole
				if obj, err := newCluster(t, f, nil).Get(ctx, req); !errors.Is(err, context.DeadlineExceeded) || obj != nil {
					t.Errorf("%s: got %v, %v, want the caller's deadline", name, obj, err)
				}
				synctest.Wait()
				before := len(f.takeCalls())
				time.Sleep(time.Minute)
				if after := len(f.takeCalls()); before == 0 || after != 0 {
					t.Errorf("%s: got %d calls before the deadline and %d after", name, before, after)
				}
			})
		}
	}
}

func TestOverallTimeoutAppliesToSmallObjectsButNotZips(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.upstream[modName] = []byte("m")
		f.nodes["n1"].delay = 29 * time.Minute
		checkGet(t, newCluster(t, f, nil), request(t, modName), []byte("m"))
	})
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.upstream[modName] = []byte("m")
		f.nodes["n1"].delay = 31 * time.Minute
		if _, _, err := get(t, newCluster(t, f, nil), request(t, modName)); !reasonIs(err, cacheapi.Slow) {
			t.Errorf("got %v, want Slow", err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.upstream[zipName] = []byte("z")
		f.nodes["n1"].delay = time.Hour
		checkGet(t, newCluster(t, f, nil), request(t, zipName), []byte("z"))
	})
}

func TestPanicInANodeOrUpstreamCallBecomesAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Peers = panicking{f} })
		for _, name := range []string{modName, zipName} {
			if _, _, err := get(t, c, request(t, name)); !reasonIs(err, cacheapi.Busy) {
				t.Errorf("%s: got %v, want Busy", name, err)
			}
		}
		upstream := &fakeUpstream{panics: true}
		c = newCluster(t, f, func(cfg *cluster.Config) { cfg.Peers, cfg.Upstream = panicking{f}, upstream })
		if _, _, err := get(t, c, request(t, zipName)); err == nil || upstream.calls == 0 {
			t.Errorf("got %v after %d calls of the panicking upstream, want an error and a call", err, upstream.calls)
		}
	})
}

type panicking struct{ *fakeNodes }

func (panicking) Get(context.Context, string, cacheapi.Request, wire.Options) (*cacheapi.Object, error) {
	panic("peers")
}
