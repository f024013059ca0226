package cluster_test

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func pause(n *fakeNode)  { n.silent = true }
func resume(n *fakeNode) { n.silent, n.err, n.breakAt = false, nil, 0 }

func TestRequestWaitsForTheOnlyNodeToRecover(t *testing.T) {
	t.Parallel()
	for fault, apply := range map[string]func(*fakeNode){
		"paused":     pause,
		"restarting": func(n *fakeNode) { n.err = unavailable },
	} {
		for _, name := range []string{zipName, modName, listName} {
			for _, lastResort := range []cluster.Upstream{nil, &fakeUpstream{}} { // no upstream, or one that lacks the module
				t.Run(fault, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						f := newNodes(t, "eu/a/n1")
						f.nodes["n1"].objects[name] = []byte("m")
						c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream = lastResort })
						for _, outage := range []time.Duration{4 * time.Second, 13 * time.Second, 13 * time.Second} {
							f.change("n1", apply)
							time.AfterFunc(outage, func() { f.change("n1", resume) })
							checkGet(t, c, request(t, name), []byte("m"))
						}
					})
				})
			}
		}
	}
}

func TestDownloadResumesAfterAShortOutageOfTheOnlyNode(t *testing.T) {
	t.Parallel()
	for outage, completes := range map[time.Duration]bool{13 * time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			f, data := newNodes(t, "eu/a/n1"), pattern(4<<20)
			f.nodes["n1"].objects[zipName], f.nodes["n1"].breakAt, f.nodes["n1"].readDelay = data, 1<<20, time.Millisecond
			time.AfterFunc(10*time.Millisecond, func() { f.change("n1", func(n *fakeNode) { n.err = unavailable }) })
			defer time.AfterFunc(outage, func() { f.change("n1", resume) }).Stop()
			start := time.Now()
			got, _, err := get(t, newCluster(t, f, nil), request(t, zipName))
			if took := time.Since(start); (err == nil && string(got) == string(data)) != completes || took > 25*time.Second {
				t.Errorf("node down for %v: %d bytes, %v after %v", outage, len(got), err, took)
			}
		})
	}
}

func TestRequestWaitsForDownReplicasWhenUpstreamLacksTheModule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1", "eu/a/n2", "eu/a/n3")
		c, replicas := newCluster(t, f, nil), f.ranks(modName)[:2]
		f.nodes[replicas[1]].objects[modName] = []byte("m")
		for _, id := range replicas {
			f.change(id, pause)
			time.AfterFunc(12*time.Second, func() { f.change(id, resume) })
		}
		checkGet(t, c, request(t, modName), []byte("m"))

		for _, id := range replicas {
			f.change(id, func(n *fakeNode) { n.err = unavailable })
		}
		time.Sleep(time.Minute)
		for _, want := range []time.Duration{15 * time.Second, 0} {
			start := time.Now()
			if _, _, err := get(t, c, request(t, modName)); err == nil || time.Since(start).Truncate(time.Second) != want {
				t.Errorf("got %v after %v, want an error after %v", err, time.Since(start), want)
			}
		}
	})
}

func TestAtMost8192RequestsWaitForNodesToRecover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].err = unavailable
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Logger = slog.New(slog.DiscardHandler) })
		var requests sync.WaitGroup
		var refused atomic.Int64
		for i := range 8192 + 10 {
			requests.Go(func() {
				if _, _, err := get(t, c, request(t, fmt.Sprintf("example.com/m/@v/v1.0.%d.mod", i))); reasonIs(err, cacheapi.Busy) {
					refused.Add(1)
				}
			})
		}
		time.Sleep(10 * time.Second)
		if got := refused.Load(); got != 10 {
			t.Errorf("%d requests were refused early, want 10", got)
		}
		f.change("n1", resume)
		requests.Wait()
	})
}

func TestRequestIsRetriedIfItsNodeFailsAfterALongWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		n := f.nodes["n1"]
		n.objects[modName], n.delay, n.err = []byte("m"), time.Minute, unavailable
		time.AfterFunc(time.Minute+time.Millisecond, func() { f.change("n1", resume) })
		checkGet(t, newCluster(t, f, nil), request(t, modName), []byte("m"))
	})
}

// The node misses the timeouts of one request for a minute, but serves others.
func TestRequestKeepsWaitingForANodeThatIsOnlyOverloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[listName], f.nodes["n1"].fillErr, f.upstream[modName] = []byte("l"), unavailable, []byte("m")
		c := newCluster(t, f, nil)
		var waiting sync.WaitGroup
		waiting.Go(func() { checkGet(t, c, request(t, modName), []byte("m")) })
		for range 12 {
			<-time.After(5 * time.Second)
			checkGet(t, c, request(t, listName), []byte("l"))
		}
		f.change("n1", func(n *fakeNode) { n.fillErr = nil })
		waiting.Wait()
	})
}
