package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// zipsOf stores data on the given node under n different zip names and returns requests for them.
func zipsOf(t testing.TB, f *fakeNodes, id string, n int, data []byte) []cacheapi.Request {
	t.Helper()
	var reqs []cacheapi.Request
	for i := range n {
		name := fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i)
		f.nodes[id].objects[name] = data
		reqs = append(reqs, request(t, name))
	}
	return reqs
}

// checkSpools checks the gauges for the number and total size of spools.
func checkSpools(t testing.TB, reg prometheus.Gatherer, files int, size int64) {
	t.Helper()
	synctest.Wait()
	if got := valueOf(t, reg, "ringmod_cluster_spools"); got != float64(files) {
		t.Errorf("%v spools, want %d", got, files)
	}
	if got := valueOf(t, reg, "ringmod_cluster_spool_bytes"); got != float64(size) {
		t.Errorf("%v bytes are reserved, want %d", got, size)
	}
}

// valueOf returns the sum of a metric's series that have all of the given label values.
func valueOf(t testing.TB, reg prometheus.Gatherer, name string, labels ...string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	sum := 0.0
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, m := range family.GetMetric() {
			has := map[string]bool{}
			for _, l := range m.GetLabel() {
				has[l.GetValue()] = true
			}
			if !slices.ContainsFunc(labels, func(l string) bool { return !has[l] }) {
				sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

func open(t testing.TB, c *cluster.Cluster, req cacheapi.Request) *cacheapi.Object {
	t.Helper()
	obj, err := c.Get(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return obj
}

// primeSpool requests each zip once, so that the next request counts as a second client and is
// spooled.
func primeSpool(t testing.TB, f *fakeNodes, c *cluster.Cluster, reqs ...cacheapi.Request) {
	t.Helper()
	for _, req := range reqs {
		open(t, c, req).Body.Close()
	}
	f.takeCalls()
}

func TestConcurrentClientsOfAZipShareOneStreamFromTheNode(t *testing.T) {
	t.Parallel()
	data := pattern(400<<10 + 3)
	for _, filled := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1")
			f.upstream[zipName] = data
			f.nodes["n1"].delay, f.nodes["n1"].readDelay = 1500*time.Microsecond, time.Millisecond
			if !filled {
				f.nodes["n1"].objects[zipName] = data
			}
			reg := prometheus.NewRegistry()
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
			var wait sync.WaitGroup
			for i := range 20 {
				wait.Go(func() {
					time.Sleep(time.Duration(i) * time.Millisecond)
					obj := open(t, c, request(t, zipName))
					defer obj.Body.Close()
					if want := map[bool]cacheapi.Source{true: cacheapi.Inflight, false: cacheapi.Disk}[filled]; i > 0 && obj.Source != want {
						t.Errorf("source %v, want %v", obj.Source, want)
					}
					var got bytes.Buffer
					from := io.Reader(obj.Body)
					if i%2 == 0 {
						from = struct{ io.Reader }{from} // hide WriteTo
					}
					buf := make([]byte, 5000+i*1000)
					for {
						n, err := from.Read(buf)
						got.Write(buf[:n])
						if i%3 == 0 {
							time.Sleep(10 * time.Millisecond)
						}
						if err == io.EOF {
							break
						}
						if err != nil {
							t.Error(err)
							break
						}
					}
					if !bytes.Equal(got.Bytes(), data) {
						t.Errorf("client %d got %d bytes", i, got.Len())
					}
				})
			}
			wait.Wait()
			checkCalls(t, f, "n1 fill")
			checkSpools(t, reg, 1, int64(len(data)))
			time.Sleep(11 * time.Second)
			checkSpools(t, reg, 0, 0)
		})
	}
}

func TestSlowClientsDoNotKeepTheNodeStreamOpen(t *testing.T) {
	t.Parallel()
	data := pattern(400 << 10)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName] = data
		c := newCluster(t, f, nil)
		primeSpool(t, f, c, request(t, zipName))
		var clients []io.ReadCloser
		for range 64 {
			body := open(t, c, request(t, zipName)).Body
			if _, err := io.ReadFull(body, make([]byte, 10)); err != nil {
				t.Fatal(err)
			}
			clients = append(clients, body)
		}
		synctest.Wait()
		if n := f.openBodies(); n != 0 {
			t.Errorf("%d streams are open, want none", n)
		}
		time.Sleep(time.Hour)
		f.change("n1", func(n *fakeNode) { n.err = unavailable })
		for _, body := range clients {
			if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, data[10:]) {
				t.Errorf("got %d bytes, %v", len(got), err)
			}
			body.Close()
		}
	})
}

func TestSpoolIsCanceledOnlyWhenItsLastClientLeaves(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName], f.nodes["n1"].readDelay = data, time.Second
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		primeSpool(t, f, c, request(t, zipName))
		ctx, cancelFirst := context.WithCancel(t.Context())
		first, err := c.Get(ctx, request(t, zipName))
		if err != nil {
			t.Fatal(err)
		}
		second := open(t, c, request(t, zipName))
		time.Sleep(2500 * time.Millisecond)
		cancelFirst()
		if _, err := io.Copy(io.Discard, first.Body); !errors.Is(err, context.Canceled) {
			t.Errorf("the client that left: %v", err)
		}
		first.Body.Close()
		checkSpools(t, reg, 1, spoolStep)
		if _, err := io.CopyN(io.Discard, second.Body, 100_000); err != nil {
			t.Errorf("the client that stays: %v", err)
		}
		if f.openBodies() != 1 {
			t.Error("the stream was closed while a client was still reading")
		}
		second.Body.Close()
		checkSpools(t, reg, 0, 0)
		if f.openBodies() != 0 {
			t.Error("the stream is still open without a client")
		}
		f.change("n1", func(n *fakeNode) { n.readDelay = 0 })
		checkGet(t, c, request(t, zipName), data) // starts a new stream
		checkCalls(t, f, "n1 fill", "n1 fill")
	})
	// If all clients time out before the header arrives, a later request starts a new spool.
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName], f.nodes["n1"].delay = data, time.Minute
		c := newCluster(t, f, nil)
		for i := range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+1)*time.Second)
			defer cancel()
			go func() {
				if _, err := c.Get(ctx, request(t, zipName)); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("got %v", err)
				}
			}()
		}
		time.Sleep(3500 * time.Millisecond)
		start := time.Now()
		checkGet(t, c, request(t, zipName), data)
		if took := time.Since(start); took != time.Minute {
			t.Errorf("took %v: joined an abandoned spool", took)
		}
	})
}

const spoolStep = 4 << 20 // bytes reserved at a time for a spool of unknown size

func TestCompletedSpoolServesLaterRequestsUntilItExpires(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName] = data
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		primeSpool(t, f, c, request(t, zipName))
		checkGet(t, c, request(t, zipName), data)
		for range 5 {
			time.Sleep(9 * time.Second)
			obj := checkGet(t, c, request(t, zipName), data)
			if _, ok := obj.Body.(io.ReadSeeker); !ok || obj.Source != cacheapi.Memory || obj.Size != int64(len(data)) || obj.SHA256 == [32]byte{} {
				t.Errorf("got %+v, whose body is a %T", obj, obj.Body)
			}
		}
		// The spool also serves OnlyIfCached and Whole requests.
		req := request(t, zipName)
		req.Mode, req.Whole = cacheapi.OnlyIfCached, true
		checkGet(t, c, req, data)
		checkCalls(t, f, "n1 fill")
		obj := open(t, c, request(t, zipName))
		checkSpools(t, reg, 1, int64(len(data)))
		time.Sleep(time.Minute) // the open body keeps the spool alive
		checkSpools(t, reg, 1, int64(len(data)))
		if _, err := obj.Body.(io.Seeker).Seek(-5, io.SeekEnd); err != nil {
			t.Error(err)
		}
		if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, data[len(data)-5:]) {
			t.Errorf("got %q, %v", got, err)
		}
		obj.Body.Close()
		time.Sleep(11 * time.Second)
		checkSpools(t, reg, 0, 0)
		checkGet(t, c, request(t, zipName), data)
		checkCalls(t, f, "n1 fill")
	})
	// An AllowFill request must not share the miss of a concurrent OnlyIfCached request.
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.upstream[zipName] = data
		f.nodes["n1"].delay = time.Second
		c := newCluster(t, f, nil)
		done := make(chan struct{})
		go func() {
			defer close(done)
			req := request(t, zipName)
			req.Mode = cacheapi.OnlyIfCached
			if _, _, err := get(t, c, req); !reasonIs(err, cacheapi.NotCached) {
				t.Errorf("got %v, want NotCached", err)
			}
		}()
		time.Sleep(time.Millisecond)
		checkGet(t, c, request(t, zipName), data)
		<-done
	})
}

func TestSmallZipIsFetchedOnceWithoutASpoolFile(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100, 100 << 10, 256 << 10} {
		synctest.Test(t, func(t *testing.T) {
			data := pattern(size)
			f := newNodes(t, "eu/a/n1")
			f.nodes["n1"].objects[zipName], f.nodes["n1"].delay = data, time.Second
			reg := prometheus.NewRegistry()
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
			var wait sync.WaitGroup
			for range 10 {
				wait.Go(func() {
					obj := checkGet(t, c, request(t, zipName), data)
					if _, ok := obj.Body.(io.ReadSeeker); !ok {
						t.Errorf("the body is a %T, which the gateway does not keep in memory", obj.Body)
					}
				})
			}
			wait.Wait()
			checkCalls(t, f, "n1 fill")
			checkSpools(t, reg, 0, 0)
		})
	}
}

// The first request finds no copy on a replica. That replica then gets a copy, before the second
// request joins the first request's spool.
func TestClientThatJoinsAFailingSpoolSearchesAgainForACopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1", "eu/a/n2", "us/a/u1")
		ranks, data := f.ranks(zipName), pattern(100<<10)
		f.nodes[ranks[0]].delay, f.nodes[ranks[0]].fillErr = 2*time.Second, &cacheapi.Error{Reason: cacheapi.Slow, Source: "upstream"}
		f.nodes["u1"].silent = true
		c := newCluster(t, f, nil)
		var wait sync.WaitGroup
		wait.Go(func() {
			if _, _, err := get(t, c, request(t, zipName)); !reasonIs(err, cacheapi.Slow) {
				t.Errorf("the first: %v, want Slow", err)
			}
		})
		time.Sleep(3 * time.Second) // the search for a copy is now waiting only for u1
		f.change(ranks[1], func(n *fakeNode) { n.objects[zipName] = data })
		wait.Go(func() { checkGet(t, c, request(t, zipName), data) })
		wait.Wait()
	})
}
