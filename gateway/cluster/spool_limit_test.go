package cluster_test

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// Spools with readers are never evicted. A zip that does not fit is streamed directly.
func TestOnlyIdleSpoolsAreEvictedAtTheSpoolLimit(t *testing.T) {
	t.Parallel()
	data := pattern(5 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		reqs := zipsOf(t, f, "n1", 4, data)
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics, cfg.SpoolLimit = reg, 11<<20 })
		primeSpool(t, f, c, reqs...)
		for _, req := range reqs[:3] {
			checkGet(t, c, req, data)
			time.Sleep(time.Second)
		}
		checkSpools(t, reg, 2, 10<<20)
		f.takeCalls()
		checkGet(t, c, reqs[1], data)
		checkCalls(t, f) // no calls: reqs[1] is still spooled, because only the oldest spool was evicted
		first, third := open(t, c, reqs[1]), open(t, c, reqs[2])
		checkGet(t, c, reqs[3], data)
		checkCalls(t, f, "n1 fill", "n1 fill") // the zip did not fit into a spool, so it was requested again to be streamed
		checkSpools(t, reg, 2, 10<<20)
		first.Body.Close()
		third.Body.Close()
		checkGet(t, c, reqs[3], data)
		checkSpools(t, reg, 2, 10<<20)
	})
	synctest.Test(t, func(t *testing.T) { // spooling disabled
		f := newNodes(t, "eu/a/n1")
		reqs := zipsOf(t, f, "n1", 1, data)
		c := newCluster(t, f, unspooled)
		for range 3 {
			checkGet(t, c, reqs[0], data)
		}
		checkCalls(t, f, "n1 fill", "n1 fill", "n1 fill")
	})
}

// A spool of unknown size is abandoned when it outgrows the limit. Each client then resumes on its
// own, and fails if the content has changed.
func TestClientsResumeWhenASpoolOutgrowsTheLimit(t *testing.T) {
	t.Parallel()
	data := pattern(5 << 20)
	for _, differs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1")
			f.maxFills = 3 // one for each client
			f.upstream[zipName] = data
			f.nodes["n1"].unsized = true
			f.nodes["n1"].delay, f.nodes["n1"].readDelay = time.Millisecond, time.Millisecond
			reg := prometheus.NewRegistry()
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics, cfg.SpoolLimit = reg, 5<<20 })
			var wait sync.WaitGroup
			for i := range 3 {
				wait.Go(func() {
					obj := open(t, c, request(t, zipName))
					defer obj.Body.Close()
					var got bytes.Buffer
					var err error
					if i == 0 {
						_, err = io.Copy(&got, struct{ io.Reader }{obj.Body})
					} else {
						_, err = obj.Body.(io.WriterTo).WriteTo(&got)
					}
					if !differs && (err != nil || !bytes.Equal(got.Bytes(), data)) {
						t.Errorf("got %d bytes, %v", got.Len(), err)
					}
					if differs && (err == nil || !bytes.HasPrefix(data, got.Bytes())) {
						t.Errorf("got %d bytes of two objects, %v", got.Len(), err)
					}
				})
			}
			if differs {
				time.AfterFunc(10*time.Millisecond, func() {
					f.change("n1", func(n *fakeNode) {
						changed := bytes.Clone(data)
						changed[5]++
						n.objects[zipName] = changed
					})
				})
			}
			wait.Wait()
			checkSpools(t, reg, 0, 0)
		})
	}
}

// Spooling is attempted again after 30 s, and succeeds once the directory exists.
func TestZipsAreStreamedWhileTheSpoolDirIsMissing(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName] = data
		reg := prometheus.NewRegistry()
		dir := filepath.Join(t.TempDir(), "missing")
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics, cfg.SpoolDir = reg, dir })
		for range 3 {
			checkGet(t, c, request(t, zipName), data)
		}
		checkCalls(t, f, "n1 fill", "n1 fill", "n1 fill", "n1 fill") // the extra call is the single failed attempt to spool
		checkSpools(t, reg, 0, 0)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(31 * time.Second)
		primeSpool(t, f, c, request(t, zipName))
		checkGet(t, c, request(t, zipName), data)
		checkCalls(t, f, "n1 fill")
		checkSpools(t, reg, 1, 1<<20)
		if files, err := os.ReadDir(dir); err != nil || len(files) != 0 {
			t.Errorf("spool files were not unlinked: %v, %v", files, err)
		}
	})
}

func TestSpoolErrorReachesCurrentClientsButNotLaterRequests(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	for _, at := range []int64{0, 500_000, int64(len(data))} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1")
			f.upstream[zipName] = data
			node := f.nodes["n1"]
			node.delay, node.readDelay, node.breakAt, node.breakErr = time.Second, time.Millisecond, at, cacheError(cacheapi.Mismatch)
			if at == 0 {
				node.fillErr = cacheError(cacheapi.Mismatch)
			}
			reg := prometheus.NewRegistry()
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
			var wait sync.WaitGroup
			for range 5 {
				wait.Go(func() {
					got, _, err := get(t, c, request(t, zipName))
					if !reasonIs(err, cacheapi.Mismatch) || len(got) == len(data) || !bytes.HasPrefix(data, got) {
						t.Errorf("broken at %d: got %d bytes, %v, want a mismatch and not all", at, len(got), err)
					}
				})
			}
			wait.Wait()
			if at == 0 { // no bytes were sent yet, so the waiting clients share one lookup of a cached copy
				checkCalls(t, f, "n1 fill", "n1 cached")
			} else {
				checkCalls(t, f, "n1 fill")
			}
			checkSpools(t, reg, 0, 0)
			f.change("n1", func(n *fakeNode) { n.breakAt, n.fillErr = 0, nil })
			checkGet(t, c, request(t, zipName), data)
		})
	}
}

func TestRequestForASeekableZipSharesTheSpoolUnlessTheSpoolFails(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	for _, fails := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1")
			f.maxFills = 2
			f.upstream[zipName] = data
			f.nodes["n1"].readDelay = time.Millisecond
			c := newCluster(t, f, nil)
			primeSpool(t, f, c, request(t, zipName))
			if fails {
				f.nodes["n1"].breakAt, f.nodes["n1"].breakErr = 500_000, cacheError(cacheapi.Broken)
			}
			first := open(t, c, request(t, zipName))
			defer first.Body.Close()
			f.change("n1", func(n *fakeNode) { n.breakAt = 0 })
			req := request(t, zipName)
			req.Whole = true
			obj := open(t, c, req)
			defer obj.Body.Close()
			if _, ok := obj.Body.(io.ReadSeeker); !ok || obj.Size != int64(len(data)) {
				t.Errorf("got %+v, whose body is a %T", obj, obj.Body)
			}
			if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, data) {
				t.Errorf("got %d bytes, %v", len(got), err)
			}
			if got := len(f.takeCalls()); got != map[bool]int{false: 1, true: 2}[fails] {
				t.Errorf("got %d calls", got)
			}
		})
	}
}

func TestShutdownAbortsSpoolsAndDisablesSpooling(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		reqs := zipsOf(t, f, "n1", 3, data)
		f.nodes["n1"].readDelay = time.Millisecond
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Run(ctx) }()
		primeSpool(t, f, c, reqs...)
		checkGet(t, c, reqs[0], data)
		running := open(t, c, reqs[1])
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if _, err := io.Copy(io.Discard, running.Body); err == nil {
			t.Error("an aborted spool was read without an error")
		}
		running.Body.Close()
		checkSpools(t, reg, 0, 0)
		checkGet(t, c, reqs[2], data)
		checkSpools(t, reg, 0, 0)
	})
}

// This test is mainly for the race detector. Some clients close their bodies early.
func TestConcurrentClientsGetCorrectDataWhileNodesFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1", "eu/a/n2", "eu/b/n3")
		f.maxFills = 1000
		large, small := pattern(270<<10), pattern(3000)
		var reqs []cacheapi.Request
		for _, id := range []string{"n1", "n2", "n3"} {
			reqs = zipsOf(t, f, id, 10, large)
			f.nodes[id].objects[modName], f.nodes[id].objects[listName] = small, small
			f.nodes[id].readDelay = time.Millisecond
		}
		reqs = append(reqs, request(t, modName), request(t, listName))
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.SpoolLimit = 38 << 20 })
		var wait sync.WaitGroup
		for i := range 1000 {
			wait.Go(func() {
				time.Sleep(time.Duration(i%50) * time.Millisecond)
				req := reqs[i%len(reqs)]
				req.Whole = i%7 == 0
				obj, err := c.Get(t.Context(), req)
				if err != nil {
					t.Error(err)
					return
				}
				defer obj.Body.Close()
				if i%5 == 0 {
					_, _ = io.CopyN(io.Discard, obj.Body, 1000)
					return
				}
				want := small
				if i%len(reqs) < 10 {
					want = large
				}
				if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%s: got %d bytes, %v", req.Target, len(got), err)
				}
			})
		}
		for i := range 20 {
			id := []string{"n1", "n2", "n3"}[i%3]
			f.change(id, func(n *fakeNode) { n.breakAt = 100_000 })
			time.Sleep(5 * time.Millisecond)
			f.change(id, func(n *fakeNode) { n.breakAt = 0 })
		}
		wait.Wait()
	})
}
