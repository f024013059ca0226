package cluster_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// A purged zip's spool is aborted even while it is being written.
func TestPurgeDiscardsOnlyTheSpoolsOfPurgedZips(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := pattern(1 << 20)
		f := newNodes(t, "eu/a/n1")
		reqs := zipsOf(t, f, "n1", 3, data)
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		primeSpool(t, f, c, reqs...)
		checkGet(t, c, reqs[0], data) // spooled, then purged
		checkGet(t, c, reqs[1], data) // spooled and not purged
		f.change("n1", func(n *fakeNode) { n.readDelay = time.Second })
		running := open(t, c, reqs[2])
		time.Sleep(10*time.Second - time.Millisecond)
		purged := map[string]bool{reqs[0].Target.String(): true, reqs[2].Target.String(): true}
		c.Drop(func(name string) bool { return purged[name] })
		if n, err := io.Copy(io.Discard, running.Body); err == nil || n >= int64(len(data)) {
			t.Errorf("a reader of the purged spool got %d bytes, %v, want an error", n, err)
		}
		running.Body.Close()
		f.change("n1", func(n *fakeNode) {
			n.fillErr, n.missErr = cacheError(cacheapi.Purged), cacheError(cacheapi.Purged)
			clear(n.objects)
		})
		for i, want := range []bool{false, true, false} {
			if _, _, err := get(t, c, reqs[i]); (err == nil) != want || !want && !reasonIs(err, cacheapi.Purged) {
				t.Errorf("zip %d: %v", i, err)
			}
		}
		time.Sleep(time.Minute)
		checkSpools(t, reg, 0, 0)
	})
}

func TestClientThatHasReadNothingFromAPurgedSpoolGetsThePurge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		req := zipsOf(t, f, "n1", 1, pattern(1<<20))[0]
		c := newCluster(t, f, nil)
		primeSpool(t, f, c, req)
		f.change("n1", func(n *fakeNode) { n.readDelay = time.Second })
		waiting := open(t, c, req)
		defer waiting.Body.Close()
		f.change("n1", func(n *fakeNode) {
			n.fillErr, n.missErr = cacheError(cacheapi.Purged), cacheError(cacheapi.Purged)
			clear(n.objects)
		})
		c.Drop(func(string) bool { return true })
		if n, err := io.Copy(io.Discard, waiting.Body); n > 0 || !reasonIs(err, cacheapi.Purged) {
			t.Errorf("got %d bytes and %v, want the purge", n, err)
		}
	})
}
