package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// A zip is spooled if a second client requests it during the first client's download, or within 10
// s after that download ends.
func TestZipIsStreamedForOneClientButSpooledForASecond(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName] = data
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		first := open(t, c, request(t, zipName))
		defer first.Body.Close()
		if _, err := io.ReadFull(first.Body, make([]byte, 10)); err != nil {
			t.Fatal(err)
		}
		checkSpools(t, reg, 0, 0)
		if f.openBodies() != 1 || f.narrow != 1 || first.Source != cacheapi.Disk {
			t.Errorf("%d streams are open, %d of them narrow, source %v; want one, narrow, from disk", f.openBodies(), f.narrow, first.Source)
		}
		for range 3 {
			time.Sleep(time.Minute)
			checkGet(t, c, request(t, zipName), data)
			checkSpools(t, reg, 1, int64(len(data)))
		}
		checkCalls(t, f, "n1 fill", "n1 fill", "n1 fill", "n1 fill")
		if f.narrow != 1 {
			t.Errorf("%d streams were narrow, want only the first", f.narrow)
		}
		var got bytes.Buffer
		if _, err := first.Body.(io.WriterTo).WriteTo(&got); err != nil || !bytes.Equal(got.Bytes(), data[10:]) {
			t.Errorf("got %d bytes, %v", got.Len(), err)
		}
		first.Body.Close()
		time.Sleep(11 * time.Second)
		for _, spools := range []int{0, 1} {
			checkGet(t, c, request(t, zipName), data)
			checkSpools(t, reg, spools, int64(spools*len(data)))
			time.Sleep(9 * time.Second)
		}
	})
}

func TestUnspooledStreamEndsWhenItsClientCancels(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName], f.nodes["n1"].readDelay = data, time.Second
		c := newCluster(t, f, nil)
		ctx, cancelClient := context.WithCancel(t.Context())
		obj, err := c.Get(ctx, request(t, zipName))
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(1500*time.Millisecond, cancelClient)
		if _, err := io.Copy(io.Discard, obj.Body); !errors.Is(err, context.Canceled) {
			t.Errorf("the client that left: %v", err)
		}
		obj.Body.Close()
		synctest.Wait()
		if f.openBodies() != 0 {
			t.Errorf("%d streams are open without a client", f.openBodies())
		}
	})
}

// At most 64 zips are streamed directly at a time, and at most 4096 are remembered as recently
// streamed. Once either limit is reached, further zips are spooled.
func TestZipsAreSpooledWhenTooManyAreStreamedDirectly(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		reqs := zipsOf(t, f, "n1", 4200, data)
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		var bodies []io.Closer
		for _, req := range reqs[:70] {
			bodies = append(bodies, open(t, c, req).Body)
		}
		if f.narrow != 64 {
			t.Errorf("%d of 70 streams are passed through, want 64", f.narrow)
		}
		for _, body := range bodies {
			body.Close()
		}
		f.narrow = 0
		for _, req := range reqs {
			open(t, c, req).Body.Close()
		}
		if want := 4096 - 64; f.narrow != want {
			t.Errorf("%d zips were passed through, want %d more", f.narrow, want)
		}
		time.Sleep(11 * time.Second)
		f.narrow = 0
		for _, req := range reqs[:10] {
			open(t, c, req).Body.Close()
		}
		if f.narrow != 10 {
			t.Errorf("%d of 10 zips were passed through later", f.narrow)
		}
		time.Sleep(11 * time.Second)
		checkSpools(t, reg, 0, 0)
	})
}

func TestTimeoutBeforeTheNodeRespondsLeaksNoStream(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName], f.nodes["n1"].delay = data, time.Second
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		for _, limit := range []time.Duration{time.Millisecond, time.Second} { // the longer timeout expires just as the node responds
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			if obj, err := c.Get(ctx, request(t, zipName)); err == nil {
				obj.Body.Close()
			} else if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v", err)
			}
			cancel()
			synctest.Wait()
			if f.openBodies() != 0 {
				t.Errorf("%d streams are open without a client", f.openBodies())
			}
			time.Sleep(time.Minute)
		}
		checkGet(t, c, request(t, zipName), data)
		checkSpools(t, reg, 0, 0)
	})
}

// cancelingNodes cancels the client's context just as a node responds.
type cancelingNodes struct {
	*fakeNodes

	cancelClient func()
}

func (l *cancelingNodes) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	obj, err := l.fakeNodes.Get(ctx, id, req, o)
	go l.cancelClient()
	return obj, err
}

func TestCancelingJustAsTheNodeRespondsLeaksNoStream(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		nodes := &cancelingNodes{fakeNodes: f}
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Peers = nodes })
		for _, req := range zipsOf(t, f, "n1", 500, data) {
			ctx, cancel := context.WithCancel(t.Context())
			nodes.cancelClient = cancel
			obj, err := c.Get(ctx, req)
			switch {
			case err == nil:
				obj.Body.Close()
			case !errors.Is(err, context.Canceled):
				t.Errorf("got %v", err)
			}
			synctest.Wait()
			if n := f.openBodies(); n != 0 {
				t.Fatalf("%d streams are open without a client", n)
			}
		}
	})
}

func TestUnspooledZipResumesAfterItsNodeFails(t *testing.T) {
	t.Parallel()
	data := pattern(1 << 20)
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1", "eu/a/n2")
		for _, n := range f.nodes {
			n.objects[zipName], n.breakAt = data, 500_000
		}
		c := newCluster(t, f, nil)
		obj := open(t, c, request(t, zipName))
		if _, err := io.ReadFull(obj.Body, make([]byte, 10)); err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"n1", "n2"} {
			f.change(id, func(n *fakeNode) { n.breakAt = 0 })
		}
		if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, data[10:]) {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
		obj.Body.Close()
		if got := len(f.takeCalls()); got != 2 || f.narrow != 2 {
			t.Errorf("got %d calls, %d with Narrow, want 2 and 2", got, f.narrow)
		}
	})
}
