package node_test

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

// listObject returns a list of the given age, as another node would send it.
func listObject(body string, age time.Duration, stale bool) *cacheapi.Object {
	return &cacheapi.Object{
		Size: int64(len(body)), SHA256: [32]byte{1}, Age: age, TTL: max(0, time.Minute-age), Stale: stale,
		Body: &fakeBody{bytes.NewReader([]byte(body)), io.EOF, "", false},
	}
}

// In each case, test.own is the age of the local list (0 if there is none), test.home is the
// coordinator's response, and test.region is the response of another node in the same region.
func TestNodePrefersTheNewestListAmongLocalAndPeerCopies(t *testing.T) {
	t.Parallel()
	const own, home, region = "v1.0.0\n", "v1.0.0\nv1.1.0\n", "v1.0.0\nv1.2.0\n"
	timesOut := func() (*cacheapi.Object, error) {
		return nil, &cacheapi.Error{Reason: cacheapi.Slow, Source: "proxy.example"}
	}
	returns := func(body string, age time.Duration, stale bool) func() (*cacheapi.Object, error) {
		return func() (*cacheapi.Object, error) { return listObject(body, age, stale), nil }
	}
	const hour = time.Hour
	for _, test := range []struct {
		name      string
		own       time.Duration
		home      func() (*cacheapi.Object, error)
		region    func() (*cacheapi.Object, error)
		want      string // empty if an error is expected
		age       time.Duration
		stale     bool
		stored    string
		storedAge time.Duration
	}{
		{"new", 0, returns(home, 20*time.Second, false), timesOut, home, 20 * time.Second, false, home, 20 * time.Second},
		{"newer", hour, returns(home, 20*time.Second, false), timesOut, home, 20 * time.Second, false, home, 20 * time.Second},
		{"stale and newer", hour, returns(home, 10*time.Minute, true), timesOut, home, 10 * time.Minute, true, home, 10 * time.Minute},
		{"stale and older", hour, returns(home, 2*hour, true), timesOut, own, hour, true, own, hour},
		{"stale, no local list", 0, returns(home, 2*hour, true), timesOut, home, 2 * hour, true, home, 2 * hour},
		{"resolved from cached versions", 0, returns(home, 0, true), timesOut, home, 0, true, "", 0},
		{"resolved from cached versions, with a local list", hour, returns(home, 0, true), timesOut, own, hour, true, own, hour},
		{"garbage", hour, returns("<html>", 0, false), timesOut, "v1.9.0\n", 0, false, "v1.9.0\n", 0},
		{"timeout, newer list in the region", hour, timesOut, returns(region, 10*time.Minute, true), region, 10 * time.Minute, true, region, 10 * time.Minute},
		{"timeout, older list in the region", hour, timesOut, returns(region, 2*hour, true), own, hour, true, own, hour},
		{"timeout, only list in the region", 0, timesOut, returns(region, 2*hour, true), region, 2 * hour, true, region, 2 * hour},
		{"timeout, very old list in the region", 0, timesOut, returns(region, 8*24*hour, true), region, 8 * 24 * hour, true, region, 8 * 24 * hour},
		{"timeout, only a local list", hour, timesOut, timesOut, own, hour, true, own, hour},
		{"timeout, no list anywhere", 0, timesOut, timesOut, "", 0, false, "", 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				up := newScripted(map[string]string{listName: "v1.9.0\n"})
				peers := newPeers(t, "near1")
				peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) { return test.home() }
				peers.peek = func(requested target.Target) (*cacheapi.Object, error) {
					if requested.Kind != target.List { // no node has any version cached
						return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
					}
					return test.region()
				}
				n, mem := newNode(t, node.Config{Source: up, Peers: peers})
				if test.own > 0 {
					if err := mem.PutDocument(listName, store.Document{Body: []byte(own), Fetched: time.Now().Add(-test.own)}); err != nil {
						t.Fatal(err)
					}
				}
				body, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)})
				if test.want == "" {
					if cacheapi.ReasonOf(err) != cacheapi.Slow {
						t.Errorf("got %q, %v, want upstream's error", body, err)
					}
				} else if err != nil || string(body) != test.want || obj.Age != test.age || obj.Stale != test.stale {
					t.Errorf("got %q, %v, %+v, want %q, age %v, stale %v", body, err, obj, test.want, test.age, test.stale)
				}
				doc, err := mem.Document(listName)
				if string(doc.Body) != test.stored || (err == nil && time.Since(doc.Fetched) != test.storedAge) {
					t.Errorf("stored %q fetched at %v, want %q with age %v", doc.Body, doc.Fetched, test.stored, test.storedAge)
				}
			})
		})
	}
}

func TestNodeWaitsBeforeRefetchingAStaleListFromTheCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		peers := newPeers(t, "near1")
		peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
			return listObject("v1.0.0\n", time.Hour, true), nil
		}
		n, _ := newNode(t, node.Config{Source: newScripted(nil), Peers: peers})
		for _, step := range []struct {
			after    time.Duration
			requests int
		}{{0, 1}, {time.Second, 0}, {3 * time.Second, 0}, {2 * time.Second, 1}} {
			time.Sleep(step.after)
			if _, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil || !obj.Stale {
				t.Errorf("after %v: %+v, %v", step.after, obj, err)
			}
			synctest.Wait() // a stale response counts as a failure, so later fetches of the list run in the background
			if got := len(peers.requests()); got != step.requests {
				t.Errorf("after %v: %d coordinator requests, want %d", step.after, got, step.requests)
			}
		}
	})
}

// A Peek request must not get a list built from the cached versions, because such a list has no
// fetch time by which the requesting node could judge its age.
func TestPeekReturnsOnlyAStoredList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(map[string]string{infoName: infoBody, listName: "v1.0.0\n"})
		n, _ := newNode(t, node.Config{Source: up})
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(infoName)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		peek := cacheapi.Request{Target: target.MustParse(listName), Mode: cacheapi.Peek}
		if body, _, err := read(t.Context(), n, peek); cacheapi.ReasonOf(err) != cacheapi.NotCached {
			t.Errorf("without a document: %q, %v, want NotCached", body, err)
		}
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: peek.Target}); err != nil {
			t.Fatal(err)
		}
		for _, after := range []time.Duration{0, 400 * 24 * time.Hour} {
			time.Sleep(after)
			if body, obj, err := read(t.Context(), n, peek); err != nil || obj.Stale != (obj.Age > 0) {
				t.Errorf("%v later: %q, %+v, %v", after, body, obj, err)
			}
		}
		if got := up.count(listName); got != 1 {
			t.Errorf("%d upstream requests, want 1", got)
		}
	})
}

// A stored list can have a future timestamp after the clock is set back.
func TestListWithAFutureTimestampIsReplaced(t *testing.T) {
	t.Parallel()
	for _, ids := range [][]string{{"near1"}, {"self"}} {
		synctest.Test(t, func(t *testing.T) {
			peers := newPeers(t, ids...)
			peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
				return listObject("v1.1.0\n", 0, false), nil
			}
			n, mem := newNode(t, node.Config{Source: newScripted(map[string]string{listName: "v1.1.0\n"}), Peers: peers})
			if err := mem.PutDocument(listName, store.Document{Body: []byte("v1.0.0\n"), Fetched: time.Now().Add(time.Hour)}); err != nil {
				t.Fatal(err)
			}
			body, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)})
			if err != nil || string(body) != "v1.1.0\n" || obj.Stale {
				t.Errorf("with coordinators %q: %q, %+v, %v", ids, body, obj, err)
			}
		})
	}
}
