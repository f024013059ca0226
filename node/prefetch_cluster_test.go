package node_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/serve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestResponseToAZipPrefetchHasAHeaderButNoBody(t *testing.T) {
	t.Parallel()
	for name, pad := range map[string]int64{"small": 0, "large": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			fake := upstreamtest.New(t, oneModule(pad))
			n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL), Readahead: true})
			cc := serveCache(t, serve.Config{Cache: n})
			zip := fileOf(t, modPath, modVers, target.Zip)
			stream, err := ringmodv1.NewCacheServiceClient(cc).Get(t.Context(), &ringmodv1.GetRequest{
				Target: zip.String(), Mode: ringmodv1.Mode_MODE_ALLOW_FILL, Ahead: true, MaxInline: wire.MaxInline,
			})
			if err != nil {
				t.Fatal(err)
			}
			size := len(fake.Zip(modPath, modVers))
			headers := 0
			for {
				m, err := stream.Recv()
				if err != nil {
					break
				}
				if h := m.GetHeader(); h != nil && int(h.GetSize()) == size && len(h.GetInline()) == 0 && h.GetSource() == ringmodv1.Source_SOURCE_UPSTREAM {
					headers++
				} else if m.GetProgress() == nil {
					t.Errorf("got %v, want a header with %d bytes from upstream alone", m, size)
				}
			}
			got, obj, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: zip, Purpose: purpose.Prefetch}, longTimeout)
			if headers != 1 || err != nil || len(got) != 0 || int(obj.Size) != size || obj.Source != cacheapi.Disk {
				t.Errorf("%d headers, then %d bytes of %+v, %v, want none of %d", headers, len(got), obj, err, size)
			}
		})
	}
}

// remoteCoordinator starts a node, and returns fake peers in which that node is the only
// coordinator. It is reached over gRPC and counts as being in another region.
func remoteCoordinator(t *testing.T, cfg node.Config) *fakePeers {
	t.Helper()
	home, _ := newNode(t, cfg)
	cc := serveCache(t, serve.Config{Cache: home})
	peers := newPeers(t, "far")
	peers.coordinate = func(ctx context.Context, _ string, req cacheapi.Request) (*cacheapi.Object, error) {
		return wire.Get(ctx, cc, req, longTimeout)
	}
	return peers
}

func TestPrefetchIsFetchedThroughTheCoordinator(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(1<<20))
	peers := remoteCoordinator(t, node.Config{Source: loopbackClient(t, fake.URL), Readahead: true})
	n, mem := newNode(t, node.Config{Source: newScripted(nil), Peers: peers, Readahead: true})
	for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
		file := fileOf(t, modPath, modVers, kind)
		if err := <-startPrefetch(t.Context(), n, file); err != nil {
			t.Fatal(err)
		}
		if _, obj, err := read(t.Context(), n, cacheapi.Request{Target: file}); err != nil || obj.Source != cacheapi.Disk {
			t.Errorf("%v: %+v, %v, want a cache hit", kind, obj, err)
		}
	}
	stopNode(n)
	if zip := fileOf(t, modPath, modVers, target.Zip); !isStored(t, mem, zip.String()) || fake.Count(".zip") != 1 {
		t.Errorf("%d requests for the zip, want 1, and it to be stored", fake.Count(".zip"))
	}
}

func TestClientSkipsThePrefetchQueueOfARemoteCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScripted(manyMods(40))
		s.delay = time.Second
		peers := remoteCoordinator(t, node.Config{Source: s.behindClient(t, 8), Fills: 8, Readahead: true})
		n, _ := newNode(t, node.Config{Source: newScripted(nil), Peers: peers, Readahead: true})
		var results []<-chan error
		var last target.Target
		for name := range s.bodies {
			last = target.MustParse(name)
			results = append(results, startPrefetch(t.Context(), n, last))
			synctest.Wait()
		}
		start := time.Now()
		got, _, err := read(t.Context(), n, cacheapi.Request{Target: last})
		if err != nil || !bytes.Equal(got, s.bodies[last.String()]) || time.Since(start) != s.delay {
			t.Errorf("a client got %q, %v after %v, want it after %v", got, err, time.Since(start), s.delay)
		}
		for _, done := range results {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if s.count(last.String()) != 1 {
			t.Errorf("%d requests, want 1", s.count(last.String()))
		}
	})
}

func TestPrefetchFailureOtherThan404IsRetriedForAWaitingClient(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fail     error
		want     cacheapi.Reason // reason of the client's error; zero for success
		requests int
	}{
		"upstream failure": {fail: &cacheapi.Error{Reason: cacheapi.Broken, Text: "no"}, requests: 2},
		"not found":        {fail: &cacheapi.Error{Reason: cacheapi.NotFound, Text: "404"}, want: cacheapi.NotFound, requests: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScripted(manyMods(1))
				s.delay, s.fail = time.Second, test.fail
				n, _ := newNode(t, node.Config{Source: s, Readahead: true})
				mod := target.MustParse("example.com/m0000/@v/v1.0.0.mod")
				prefetch := startPrefetch(t.Context(), n, mod)
				time.Sleep(s.delay / 2)
				client := make(chan error, 1)
				go func() {
					_, _, err := read(t.Context(), n, cacheapi.Request{Target: mod})
					client <- err
				}()
				if err := <-prefetch; cacheapi.ReasonOf(err) != cacheapi.ReasonOf(test.fail) {
					t.Errorf("the prefetch got %v, want %v", err, test.fail)
				}
				s.set(func() { s.fail = nil })
				if err := <-client; cacheapi.ReasonOf(err) != test.want || (err == nil) != (test.want == 0) || s.count(mod.String()) != test.requests {
					t.Errorf("the client got %v after %d requests, want %v after %d", err, s.count(mod.String()), test.want, test.requests)
				}
			})
		})
	}
}
