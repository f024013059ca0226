package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

func TestPrefetchOfAListNeverDelaysANewTag(t *testing.T) {
	t.Parallel()
	const tagged = "v1.0.0\nv1.1.0\n"
	for name, row := range map[string]struct {
		delay, clientAfter time.Duration
		fail               bool
		fetches            int
	}{
		"finished":                    {clientAfter: time.Second, fetches: 2},
		"longer than a client's wait": {delay: 6 * time.Second, clientAfter: 4 * time.Second, fetches: 2},
		"failed":                      {fail: true, clientAfter: time.Second, fetches: 3},
		"unclaimed":                   {clientAfter: 6 * time.Second, fetches: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, req := newScripted(map[string]string{listName: "v1.0.0\n"}), cacheapi.Request{Target: target.MustParse(listName)}
				n, _ := newNode(t, node.Config{Source: s, Readahead: true})
				if _, _, err := read(t.Context(), n, req); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Minute)
				s.set(func() {
					s.bodies[listName], s.delay = []byte(tagged), row.delay
					if row.fail {
						s.fail = &cacheapi.Error{Reason: cacheapi.Broken, Text: "connection reset"}
					}
				})
				prefetched := startPrefetch(t.Context(), n, req.Target)
				time.Sleep(row.clientAfter)
				s.set(func() { s.fail = nil })
				if body, obj, err := read(t.Context(), n, req); err != nil || string(body) != tagged || obj.Stale {
					t.Errorf("the client got %q, %v", body, err)
				}
				if err := <-prefetched; (err != nil) != row.fail || s.count(listName) != row.fetches {
					t.Errorf("the prefetch ended with %v after %d fetches, want %d", err, s.count(listName), row.fetches)
				}
			})
		})
	}
}

func TestClientDoesNotWaitForQueuedListPrefetches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const many = 100
		list := func(i int) target.Target { return target.MustParse(fmt.Sprintf("example.com/m%d/@v/list", i)) }
		s := newScripted(map[string]string{})
		s.delay = time.Second
		n, _ := newNode(t, node.Config{Source: s.behindClient(t, 8), Fills: 8, Readahead: true})
		var results []<-chan error
		for i := range many {
			results = append(results, startPrefetch(t.Context(), n, list(i)))
			synctest.Wait() // keeps the queue in this order
		}
		for _, i := range []int{many, many - 1} {
			start := time.Now()
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: list(i)}); cacheapi.ReasonOf(err) != cacheapi.NotFound || time.Since(start) != s.delay {
				t.Errorf("a client waited %v for list %d, %v, want %v", time.Since(start), i, err, s.delay)
			}
		}
		for i, done := range results {
			if err := <-done; cacheapi.ReasonOf(err) != cacheapi.NotFound || s.count(list(i).String()) != 1 {
				t.Errorf("list %d: %v, %d requests, want 1", i, err, s.count(list(i).String()))
			}
		}
	})
}

func TestUnclaimedPrefetchDoesNotHideANewModule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, req := newScripted(map[string]string{}), cacheapi.Request{Target: target.MustParse(listName)}
		n, _ := newNode(t, node.Config{Source: s, Readahead: true})
		if err := <-startPrefetch(t.Context(), n, req.Target); cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Fatal(err)
		}
		s.set(func() { s.bodies[listName] = []byte("v1.0.0\n") })
		time.Sleep(6 * time.Second)
		if _, _, err := read(t.Context(), n, req); err != nil {
			t.Error(err)
		}
	})
}

func TestRefusedPrefetchDoesNotFallThroughAPipe(t *testing.T) {
	t.Parallel()
	first, second := upstreamtest.New(t), upstreamtest.New(t)
	hosts := hostlimit.New(hostlimit.Config{})
	client, err := upstream.New(upstream.Config{List: first.URL + "|" + second.URL, Hosts: hosts, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	n, _ := newNode(t, node.Config{Source: client, Readahead: true})
	hosts.Host(strings.TrimPrefix(first.URL, "http://"), hostlimit.Proxy).Refused(time.Hour, true, "429")
	if err := <-startPrefetch(t.Context(), n, target.MustParse(listName)); cacheapi.ReasonOf(err) != cacheapi.Busy || len(second.Requests()) > 0 {
		t.Errorf("got %v, and the second upstream got %q", err, second.Requests())
	}
}

func TestCoordinatorKeepsAPrefetchedListOnlyIfAClientOfAnotherNodeClaimsIt(t *testing.T) {
	t.Parallel()
	for _, bodies := range []map[string]string{{listName: "v1.0.0\n"}, {}} {
		for claimed, fetches := range map[bool]int{true: 1, false: 2} {
			synctest.Test(t, func(t *testing.T) {
				s, req := newScripted(bodies), cacheapi.Request{Target: target.MustParse(listName)}
				peers := remoteCoordinator(t, node.Config{Source: s, Readahead: true})
				first, _ := newNode(t, node.Config{Source: newScripted(nil), Peers: peers, Readahead: true})
				second, _ := newNode(t, node.Config{Source: newScripted(nil), Peers: peers, Readahead: true})
				check := func(n *node.Node) {
					if body, _, err := read(t.Context(), n, req); string(body) != bodies[listName] || err != nil && !cacheapi.ReasonOf(err).Missing() {
						t.Errorf("got %q, %v", body, err)
					}
				}
				<-startPrefetch(t.Context(), first, req.Target)
				if claimed {
					check(first)
				}
				time.Sleep(10 * time.Second)
				check(second)
				if got := s.count(listName); got != fetches {
					t.Errorf("%v, claimed %t: %d fetches, want %d", bodies, claimed, got, fetches)
				}
			})
		}
	}
}
