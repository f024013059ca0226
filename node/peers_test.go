package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

const (
	modName  = "example.com/m/@v/v1.0.0.mod"
	zipName  = "example.com/m/@v/v1.0.0.zip"
	infoName = "example.com/m/@v/v1.0.0.info"

	modBody  = "module example.com/m\n"
	infoBody = `{"Version":"v1.0.0"}`
)

func TestFillFromTheCoordinatorIsStoredWithoutUsingUpstream(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 1<<20)
	for _, test := range []struct {
		name, target string
		data         []byte
		h1           string
	}{
		{"zip", zipName, zip, h1}, {"mod", modName, []byte(modBody), ""}, {"info", infoName, []byte(infoBody), ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				up := newScripted(nil)
				peers := newPeers(t, "far1", "far2", "self")
				peers.coordinate = func(_ context.Context, _ string, req cacheapi.Request) (*cacheapi.Object, error) {
					time.Sleep(time.Second)
					if req.Target.String() != test.target {
						t.Errorf("unexpected request for %v", req.Target)
					}
					return streamingObject(test.data, -1, io.EOF, test.h1), nil
				}
				n, mem := newNode(t, node.Config{Source: up, Peers: peers})
				var callers sync.WaitGroup
				for range 50 {
					callers.Go(func() {
						got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(test.target)})
						if err != nil || !bytes.Equal(got, test.data) {
							t.Errorf("read %d bytes, %v, want %d", len(got), err, len(test.data))
						}
					})
				}
				callers.Wait()
				checkCalled(t, peers.requests(), "far1")
				if got := up.count(test.target); got != 0 {
					t.Errorf("%d upstream requests, want 0", got)
				}
				time.Sleep(time.Minute)
				entry, err := mem.Stat(test.target)
				if err != nil || (test.h1 != "" && entry.H1 != test.h1) {
					t.Errorf("stored %+v, %v, want h1 %q", entry, err, test.h1)
				}
			})
		})
	}
}

func TestErrorFromTheCoordinatorDeterminesWhetherTheNodeFailsOver(t *testing.T) {
	t.Parallel()
	cacheErr := func(reason cacheapi.Reason, source string) error {
		return &cacheapi.Error{Reason: reason, Source: source, Text: "x"}
	}
	unreachable := &cacheapi.Error{Reason: cacheapi.Slow, Source: "proxy.example", Unreachable: true}
	for _, test := range []struct {
		name             string
		route            []string
		err              error // returned by the first coordinator
		called           []string
		upstreamRequests int
		reason           cacheapi.Reason // reason of the resulting error; zero for success
	}{
		{"ok", []string{"far1", "far2", "self"}, nil, []string{"far1"}, 0, 0},
		{"unresponsive", []string{"far1", "far2", "self"}, unresponsiveErr("far1"), []string{"far1", "far2"}, 0, 0},
		{"unresponsive, this node is next", []string{"far1", "self", "far2"}, unresponsiveErr("far1"), []string{"far1"}, 1, 0},
		{"unresponsive, no other coordinator", []string{"far1"}, unresponsiveErr("far1"), []string{"far1"}, 1, 0},
		{"overloaded", []string{"near1", "near2"}, &wire.PeerError{Code: codes.ResourceExhausted, Err: errors.New("x")}, []string{"near1", "near2"}, 0, 0},
		{"busy", []string{"far1", "far2"}, cacheErr(cacheapi.Busy, "far1"), []string{"far1", "far2"}, 0, 0},
		{"upstream is busy", []string{"far1", "far2"}, cacheErr(cacheapi.Busy, "proxy.example"), []string{"far1"}, 0, cacheapi.Busy},
		{"offline", []string{"far1", "far2"}, cacheErr(cacheapi.NotCached, "far1"), []string{"far1", "far2"}, 0, 0},
		{"internal error", []string{"far1", "far2"}, cacheErr(cacheapi.Internal, "far1"), []string{"far1", "far2"}, 0, 0},
		{"absent", []string{"far1", "far2"}, cacheErr(cacheapi.NotFound, "proxy.example"), []string{"far1"}, 0, cacheapi.NotFound},
		{"gone", []string{"far1", "far2"}, cacheErr(cacheapi.Gone, "proxy.example"), []string{"far1"}, 0, cacheapi.Gone},
		{"denied in another region", []string{"far1", "far2"}, cacheErr(cacheapi.Denied, "proxy.example"), []string{"far1"}, 1, 0},
		{"denied in this region", []string{"near1", "near2"}, cacheErr(cacheapi.Denied, "proxy.example"), []string{"near1"}, 0, cacheapi.Denied},
		{"checksum mismatch", []string{"far1", "far2"}, cacheErr(cacheapi.Mismatch, "sum.example"), []string{"far1"}, 0, cacheapi.Mismatch},
		{"timeout in another region", []string{"far1", "far2"}, cacheErr(cacheapi.Slow, "proxy.example"), []string{"far1"}, 1, 0},
		{"timeout in this region", []string{"near1", "near2"}, cacheErr(cacheapi.Slow, "proxy.example"), []string{"near1"}, 0, cacheapi.Slow},
		{"no route from another region", []string{"far1", "far2"}, unreachable, []string{"far1", "far2"}, 0, 0},
		{"no route from this region", []string{"near1", "near2"}, unreachable, []string{"near1", "near2"}, 0, 0},
		{"broken in another region", []string{"far1", "far2"}, cacheErr(cacheapi.Broken, "proxy.example"), []string{"far1"}, 1, 0},
		{"broken in this region", []string{"near1", "near2"}, cacheErr(cacheapi.Broken, "proxy.example"), []string{"near1"}, 0, cacheapi.Broken},
		{"this node", []string{"self", "far1"}, nil, nil, 1, 0},
		{"no node", nil, nil, nil, 1, 0},
	} {
		for _, name := range []string{modName, zipName, listName} {
			test := test
			reason := cacheapi.ReasonOf(test.err)
			isRefusedZip := name == zipName && slices.Contains([]cacheapi.Reason{cacheapi.Denied, cacheapi.Broken}, reason)
			if isWrongFile := name != listName && reason == cacheapi.Mismatch; isRefusedZip || isWrongFile {
				test.called, test.upstreamRequests, test.reason = test.route, 0, 0 // one more node tries it
			}
			t.Run(test.name+" "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					zip, h1 := zipOf(t, 0)
					bodies := map[string]string{modName: modBody, zipName: string(zip), listName: "v1.0.0\n"}
					up := newScripted(bodies)
					peers := newPeers(t, test.route...)
					peers.coordinate = func(_ context.Context, id string, _ cacheapi.Request) (*cacheapi.Object, error) {
						if id == test.route[0] && test.err != nil {
							return nil, test.err
						}
						return storedObject([]byte(bodies[name]), map[string]string{zipName: h1}[name]), nil
					}
					n, _ := newNode(t, node.Config{Source: up, Peers: peers})
					got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
					if test.reason == 0 && (err != nil || string(got) != bodies[name]) || test.reason != 0 && cacheapi.ReasonOf(err) != test.reason {
						t.Errorf("%d bytes, %v, want reason %v", len(got), err, test.reason)
					}
					checkCalled(t, peers.requests(), test.called...)
					if got := up.count(name); got != test.upstreamRequests {
						t.Errorf("%d upstream requests, want %d", got, test.upstreamRequests)
					}
				})
			})
		}
	}
}

func TestNotFoundFromACoordinatorKeepsItsRemainingTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		peers := newPeers(t, "far1")
		peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
			return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "proxy.example", RetryAfter: 20 * time.Second}
		}
		n, _ := newNode(t, node.Config{Source: newScripted(nil), Peers: peers})
		for _, step := range []struct {
			wait     time.Duration
			requests int
			left     time.Duration
		}{{0, 1, 20 * time.Second}, {15 * time.Second, 0, 5 * time.Second}, {6 * time.Second, 1, 20 * time.Second}} {
			time.Sleep(step.wait)
			_, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(modName)})
			e, ok := errors.AsType[*cacheapi.Error](err)
			if !ok || e.Reason != cacheapi.NotFound || e.RetryAfter != step.left || len(peers.requests()) != step.requests {
				t.Errorf("after %v: %v, cached for %v, want %v", step.wait, err, e.RetryAfter, step.left)
			}
		}
	})
}

// If the node's region has a copy, the coordinator is used only after three attempts to transfer
// that copy have failed.
func TestRegionalCopiesAreTriedBeforeTheCoordinator(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 1<<20)
	for _, failures := range []int{0, 1, 2, 3} {
		synctest.Test(t, func(t *testing.T) {
			peers := newPeers(t, "far1", "self")
			calls := 0
			peers.peek = func(target.Target) (*cacheapi.Object, error) {
				obj := storedObject(zip, h1)
				if calls++; calls <= failures {
					obj.Body = &fakeBody{bytes.NewReader(zip[:rand.IntN(len(zip))]), unresponsiveErr("n2"), "", false}
				}
				return obj, nil
			}
			peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
				return storedObject(zip, h1), nil
			}
			up := newScripted(nil)
			n, mem := newNode(t, node.Config{Source: up, Peers: peers})
			got, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName)})
			if err != nil || !bytes.Equal(got, zip) {
				t.Errorf("%d failed transfers: %d bytes, %v, want %d", failures, len(got), err, len(zip))
			}
			if failures == 0 && obj.Source != cacheapi.Peer {
				t.Errorf("source %v, want %v", obj.Source, cacheapi.Peer)
			}
			if requests := len(peers.requests()); requests != failures/3 || up.count(zipName) != 0 {
				t.Errorf("%d failed transfers: %d coordinator requests, %d upstream requests", failures, requests, up.count(zipName))
			}
			synctest.Wait() // the commit follows the response
			if entry, err := mem.Stat(zipName); err != nil || entry.H1 != h1 {
				t.Errorf("stored %+v, %v", entry, err)
			}
		})
	}
}

func TestReadersSurviveCoordinatorsFailingPartwayThroughAZip(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 1<<20)
	for range 8 {
		cut := []int{rand.IntN(len(zip) + 1), rand.IntN(len(zip) + 1), rand.IntN(len(zip) + 1)}
		sizes := []int64{-1, int64(len(zip))}
		synctest.Test(t, func(t *testing.T) {
			peers := newPeers(t, "far1", "far2", "far3", "self")
			peers.coordinate = func(_ context.Context, id string, _ cacheapi.Request) (*cacheapi.Object, error) {
				i := int(id[3] - '1')
				obj := streamingObject(zip[:cut[i]], sizes[rand.IntN(2)], unresponsiveErr(id), h1)
				obj.Body.(*fakeBody).Reader = &slowReader{obj.Body.(*fakeBody).Reader}
				return obj, nil
			}
			up := newScripted(map[string]string{zipName: string(zip)})
			n, mem := newNode(t, node.Config{Source: up, Peers: peers})
			var callers sync.WaitGroup
			for i := range 4 {
				callers.Go(func() {
					time.Sleep(time.Duration(i) * time.Second)
					got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName), Whole: i%3 == 0})
					if err != nil || !bytes.Equal(got, zip) {
						t.Errorf("cut at %d: %d bytes, %v, want %d", cut, len(got), err, len(zip))
					}
				})
			}
			callers.Wait()
			checkCalled(t, peers.requests(), "far1", "far2", "far3")
			if got := up.count(zipName); got != 1 {
				t.Errorf("%d upstream requests, want 1", got)
			}
			synctest.Wait() // the commit follows the response
			if entry, err := mem.Stat(zipName); err != nil || entry.H1 != h1 {
				t.Errorf("stored %+v, %v", entry, err)
			}
		})
	}
}

// slowReader yields at most 64 KiB per second.
type slowReader struct{ io.Reader }

func (s *slowReader) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return s.Reader.Read(p[:min(len(p), 64<<10)])
}

// The first coordinator fails partway, and the second sends different bytes. Callers that wait for
// the whole zip get the second coordinator's content, which is also stored.
func TestFailoverToDifferentContentAbortsStreamingReaders(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 1<<20)
	for name, other := range map[string][]byte{
		"one byte": func() []byte { b := bytes.Clone(zip); b[200<<10] ^= 1; return b }(),
		"longer":   append(bytes.Clone(zip), make([]byte, 100<<10)...),
		"shorter":  zip[:300<<10],
		"nothing":  {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				peers := newPeers(t, "far1", "far2")
				peers.coordinate = func(_ context.Context, id string, _ cacheapi.Request) (*cacheapi.Object, error) {
					obj := streamingObject(zip[:400<<10], int64(len(zip)), unresponsiveErr(id), "")
					if id == "far2" {
						obj = streamingObject(other, []int64{-1, int64(len(other))}[rand.IntN(2)], io.EOF, h1)
					}
					obj.Body.(*fakeBody).Reader = &slowReader{obj.Body.(*fakeBody).Reader}
					return obj, nil
				}
				n, mem := newNode(t, node.Config{Source: newScripted(nil), Peers: peers})
				var callers sync.WaitGroup
				callers.Go(func() {
					got, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName)})
					if err == nil || len(got) == 0 || len(got) >= int(obj.Size) {
						t.Errorf("a streaming reader got %d of %d bytes and %v, want an error", len(got), obj.Size, err)
					}
				})
				callers.Go(func() {
					got, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName), Whole: true})
					if err != nil || !bytes.Equal(got, other) || obj.Size != int64(len(other)) {
						t.Errorf("a caller that waited for the whole zip got %d bytes and %v, want %d", len(got), err, len(other))
					}
				})
				callers.Wait()
				if entry, err := mem.Stat(zipName); err != nil || entry.Size != int64(len(other)) {
					t.Errorf("stored %+v, %v, want %d bytes", entry, err, len(other))
				}
			})
		})
	}
}

func TestRequestInCoordinateModeDoesNotJoinAFillThatWaitsForAPeer(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 1<<20)
	for _, test := range []struct {
		name string
		data []byte
	}{{zipName, zip}, {modName, []byte(modBody)}, {listName, []byte("v1.0.0\n")}} {
		synctest.Test(t, func(t *testing.T) {
			up := newScripted(map[string]string{test.name: string(test.data)})
			up.delay = time.Second
			peers := newPeers(t, "near1", "self")
			peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
				time.Sleep(20 * time.Second)
				return streamingObject(test.data, -1, io.EOF, h1), nil
			}
			n, mem := newNode(t, node.Config{Source: up, Peers: peers})
			request := func(mode cacheapi.Mode, took time.Duration) func() {
				return func() {
					start := time.Now()
					got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(test.name), Mode: mode})
					if d := time.Since(start); err != nil || !bytes.Equal(got, test.data) || d != took {
						t.Errorf("%s, mode %d: %d bytes, %v after %v, want %v", test.name, mode, len(got), err, d, took)
					}
				}
			}
			var callers sync.WaitGroup
			callers.Go(request(cacheapi.AllowFill, 20*time.Second))
			synctest.Wait()
			for range 10 {
				callers.Go(request(cacheapi.Coordinate, time.Second))
			}
			callers.Wait()
			time.Sleep(10 * time.Second)
			if got := up.count(test.name); got != 1 {
				t.Errorf("%s: %d upstream requests, want 1", test.name, got)
			}
			if test.name != listName && !isStored(t, mem, test.name) {
				t.Errorf("%s is not stored", test.name)
			}
		})
	}
}

func TestNodeThatFailsOverToItselfJoinsItsRunningUpstreamFetch(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 1<<20)
	for _, test := range []struct {
		name string
		data []byte
	}{{zipName, zip}, {modName, []byte(modBody)}, {listName, []byte("v1.0.0\n")}} {
		synctest.Test(t, func(t *testing.T) {
			up := newScripted(map[string]string{test.name: string(test.data)})
			up.delay = 10 * time.Second
			peers := newPeers(t, "near1", "self")
			peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
				time.Sleep(3 * time.Second)
				return nil, unresponsiveErr("near1")
			}
			n, _ := newNode(t, node.Config{Source: up, Peers: peers})
			var callers sync.WaitGroup
			for _, mode := range []cacheapi.Mode{cacheapi.AllowFill, cacheapi.Coordinate, cacheapi.AllowFill} {
				callers.Go(func() {
					got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(test.name), Mode: mode})
					if err != nil || !bytes.Equal(got, test.data) {
						t.Errorf("%s, mode %d: %d bytes, %v", test.name, mode, len(got), err)
					}
				})
				synctest.Wait()
			}
			callers.Wait()
			if got := up.count(test.name); got != 1 {
				t.Errorf("%s: %d upstream requests, want 1", test.name, got)
			}
		})
	}
}

// The coordinator fails partway through a zip. Meanwhile, a request from another node has made this
// node fetch the same zip from upstream.
func TestReadersSwitchToAnUpstreamFetchWhenTheCoordinatorFails(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 1<<20)
	for _, cut := range []int{0, 1, 100 << 10, 400 << 10, len(zip)} {
		for _, delay := range []time.Duration{0, 5 * time.Second, time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				up := newScripted(map[string]string{zipName: string(zip)})
				up.delay = delay
				peers := newPeers(t, "near1", "self")
				peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
					obj := streamingObject(zip[:cut], int64(len(zip)), unresponsiveErr("near1"), h1)
					obj.Body.(*fakeBody).Reader = &slowReader{obj.Body.(*fakeBody).Reader}
					return obj, nil
				}
				n, mem := newNode(t, node.Config{Source: up, Peers: peers})
				var callers sync.WaitGroup
				for _, req := range []cacheapi.Request{{}, {Whole: true}, {Mode: cacheapi.Coordinate}, {}} {
					callers.Go(func() {
						req.Target = target.MustParse(zipName)
						got, _, err := read(t.Context(), n, req)
						if err != nil || !bytes.Equal(got, zip) {
							t.Errorf("cut at %d, delay %v, %+v: %d bytes, %v, want %d", cut, delay, req, len(got), err, len(zip))
						}
					})
					synctest.Wait()
				}
				callers.Wait()
				if got := up.count(zipName); got != 1 || !isStored(t, mem, zipName) {
					t.Errorf("cut at %d, delay %v: %d upstream requests, want 1", cut, delay, got)
				}
			})
		}
	}
}

func TestForwardedRequestsAreNotForwardedAgain(t *testing.T) {
	t.Parallel()
	for _, req := range []cacheapi.Request{{Hops: 1}, {Hops: 2}, {Mode: cacheapi.Coordinate}, {Mode: cacheapi.Coordinate, Hops: 1}} {
		for _, name := range []string{modName, listName} {
			peers := newPeers(t, "near1", "far1")
			n, _ := newNode(t, node.Config{Source: newScripted(map[string]string{modName: modBody, listName: "v1.0.0\n"}), Peers: peers})
			req.Target = target.MustParse(name)
			if _, _, err := read(t.Context(), n, req); err != nil || len(peers.requests()) != 0 {
				t.Errorf("%+v: %v", req, err)
			}
		}
	}
}

func TestOfflineNodeTriesItsPeersBeforeReturningNotCached(t *testing.T) {
	t.Parallel()
	for _, name := range []string{modName, listName} {
		body := map[string]string{modName: modBody, listName: "v1.0.0\n"}[name]
		for _, test := range []struct {
			name       string
			peek, home bool
		}{{"a copy in the region", true, false}, {"a coordinator", false, true}, {"no node", false, false}} {
			t.Run(fmt.Sprint(name, " ", test.name), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					up := newScripted(nil)
					up.offline = true
					peers := newPeers(t, "self", "near2", "far1")
					peers.coordinate = func(_ context.Context, id string, _ cacheapi.Request) (*cacheapi.Object, error) {
						if !test.home || id != "far1" {
							return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Source: id}
						}
						return storedObject([]byte(body), ""), nil
					}
					peers.peek = func(target.Target) (*cacheapi.Object, error) {
						if !test.peek {
							return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
						}
						obj := storedObject([]byte(body), "")
						obj.Age = time.Hour
						return obj, nil
					}
					n, _ := newNode(t, node.Config{Source: up, Peers: peers, Inventories: func(context.Context, string, bool) (resolve.Inventory, bool) {
						if !test.peek {
							return nil, true
						}
						return resolve.CompleteInventory("v1.0.0"), true
					}})
					got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
					if test.peek || test.home {
						if err != nil || string(got) != body {
							t.Errorf("got %q, %v", got, err)
						}
					} else if cacheapi.ReasonOf(err) != cacheapi.NotCached {
						t.Errorf("got %q, %v, want NotCached", got, err)
					}
					if up.count(name) != 0 {
						t.Error("upstream was contacted")
					}
				})
			})
		}
	}
}

func TestNodeThatFailsOverToItselfFetchesTheZipFromUpstreamOnce(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 1<<20)
	other := bytes.Repeat([]byte{'x'}, 400<<10)
	synctest.Test(t, func(t *testing.T) {
		peers := newPeers(t, "near1", "self")
		peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
			return nil, unresponsiveErr("near1")
		}
		calls := 0
		peers.peek = func(target.Target) (*cacheapi.Object, error) {
			if calls++; calls != 2 { // the second peek, if there is one, gets an invalid copy
				return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
			}
			obj := streamingObject(other, int64(len(other))+1, unresponsiveErr("near2"), "")
			obj.Body.(*fakeBody).Reader = &slowReader{obj.Body.(*fakeBody).Reader}
			return obj, nil
		}
		up := newScripted(map[string]string{zipName: string(zip)})
		n, _ := newNode(t, node.Config{Source: up, Peers: peers})
		got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName), Whole: true})
		if err != nil || !bytes.Equal(got, zip) || up.count(zipName) != 1 {
			t.Errorf("%d bytes, %v, want %d", len(got), err, len(zip))
		}
	})
}

// After the first timeout, the node checks the health of the other coordinators concurrently. It
// still never requests the object from two of them at the same time.
func TestFailoverSkipsUnresponsiveCoordinatorsAfterTheFirstTimeout(t *testing.T) {
	t.Parallel()
	for _, name := range []string{modName, zipName} {
		synctest.Test(t, func(t *testing.T) {
			zip, h1 := zipOf(t, 0)
			data := map[string][]byte{modName: []byte(modBody), zipName: zip}[name]
			peers := newPeers(t, "far1", "far2", "far3", "far4")
			peers.unresponsive = []string{"far1", "far2", "far3"}
			running := 0
			peers.coordinate = func(_ context.Context, id string, _ cacheapi.Request) (*cacheapi.Object, error) {
				if running++; running > 1 {
					t.Error("two coordinators are called concurrently")
				}
				defer func() { running-- }()
				if id != "far4" {
					time.Sleep(wire.Silence)
					return nil, unresponsiveErr(id)
				}
				return storedObject(data, map[string]string{zipName: h1}[name]), nil
			}
			up := newScripted(nil)
			n, _ := newNode(t, node.Config{Source: up, Peers: peers})
			start := time.Now()
			got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
			if err != nil || !bytes.Equal(got, data) {
				t.Errorf("%d bytes, %v, want %d", len(got), err, len(data))
			}
			if took := time.Since(start); took > 5*time.Second {
				t.Errorf("took %v, want at most one timeout and one health check", took)
			}
			checkCalled(t, peers.requests(), "far1", "far4")
		})
	}
}
