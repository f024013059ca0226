package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func unspooled(cfg *cluster.Config) { cfg.SpoolLimit = -1 }

// spoolTest is a test together with the Config change that enables or disables spooling.
type spoolTest struct {
	*testing.T

	change func(*cluster.Config)
}

// withAndWithoutSpool runs test twice in a synctest bubble, with spooling enabled and disabled.
func withAndWithoutSpool(t *testing.T, test func(spoolTest)) {
	t.Helper()
	for name, change := range map[string]func(*cluster.Config){"spooled": nil, "unspooled": unspooled} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(spoolTest{t, change}) })
		})
	}
}

func TestBodyResumesOnAnotherNodeAtTheSameOffset(t *testing.T) {
	t.Parallel()
	data := pattern(300<<10 + 7)
	for _, at := range []int64{1, maxReadSize, 100_000, int64(len(data)) - 1, int64(len(data))} {
		withAndWithoutSpool(t, func(t spoolTest) {
			f, ranks := threeNodes(t, zipName, 1)
			for _, id := range ranks {
				f.nodes[id].objects[zipName] = data
			}
			f.nodes[ranks[1]].breakAt = at
			obj := checkGet(t, newCluster(t, f, t.change), request(t, zipName), data)
			if obj.Source != cacheapi.Disk || obj.SHA256 == [32]byte{} {
				t.Errorf("got %+v", obj)
			}
			calls := byRank(ranks, f.takeCalls())
			if want := []string{"r1 cached", nodeCall{"r0", cacheapi.AllowFill, at}.String()}; !slices.Equal(calls, want) {
				t.Errorf("got calls %q, want %q", calls, want)
			}
		})
	}
}

// The body must be complete even if all nodes fail in turn, or if the only node fails and recovers.
func TestBodySurvivesRepeatedNodeFailures(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	withAndWithoutSpool(t, func(t spoolTest) {
		f := newNodes(t, "eu/a/n1", "eu/a/n2", "us/a/u1")
		for i, id := range []string{"n1", "n2", "u1"} {
			f.nodes[id].objects[zipName], f.nodes[id].breakAt = data, int64(i+1)*50_000
		}
		time.AfterFunc(20*time.Millisecond, func() { f.change("n1", func(n *fakeNode) { n.breakAt = 0 }) }) // n1 recovers
		checkGet(t, newCluster(t, f, t.change), request(t, zipName), data)
	})
	withAndWithoutSpool(t, func(t spoolTest) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[zipName], f.nodes["n1"].breakAt = data, 100_000
		time.AfterFunc(10*time.Millisecond, func() { f.change("n1", func(n *fakeNode) { n.breakAt = 0 }) })
		checkGet(t, newCluster(t, f, t.change), request(t, zipName), data)
		checkCalls(t, f, "n1 fill", "n1 fill@100000")
	})
	withAndWithoutSpool(t, func(t spoolTest) { // any number of failures is tolerated while the body makes progress
		f := newNodes(t, "eu/a/n1", "eu/a/n2")
		for _, n := range f.nodes {
			n.objects[zipName], n.breakAfter = data, 10_000
		}
		checkGet(t, newCluster(t, f, t.change), request(t, zipName), data)
	})
}

func TestBodyFailsAfterRepeatedResumesAtTheSameOffset(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	withAndWithoutSpool(t, func(t spoolTest) {
		f, ranks := threeNodes(t, zipName, 1)
		for _, id := range ranks {
			f.nodes[id].objects[zipName], f.nodes[id].breakAt, f.nodes[id].breakErr = data, 100_000, corrupt
		}
		got, _, err := get(t, newCluster(t, f, t.change), request(t, zipName))
		if !reasonIs(err, cacheapi.Busy) || !errors.Is(err, corrupt) || !bytes.Equal(got, data[:100_000]) {
			t.Errorf("got %d bytes, %v, want 100000 and Busy", len(got), err)
		}
		if n := len(f.takeCalls()); n > 5 {
			t.Errorf("got %d calls, want at most 5", n)
		}
	})
}

// The digest is unknown during a fill, so the next coordinator starts from the beginning. Its bytes
// must match those already delivered.
func TestInterruptedFillResumesOnTheNextCoordinator(t *testing.T) {
	t.Parallel()
	data := pattern(300<<10 + 7)
	for _, unsized := range []bool{false, true} {
		for _, at := range []int64{1, maxReadSize, 100_000, int64(len(data)) - 1, int64(len(data))} {
			withAndWithoutSpool(t, func(t spoolTest) {
				f, ranks := threeNodes(t, zipName, 0)
				f.upstream[zipName] = data
				for _, id := range ranks {
					f.nodes[id].unsized = unsized
				}
				f.nodes[ranks[0]].breakAt = at
				checkGet(t, newCluster(t, f, t.change), request(t, zipName), data)
				if calls := byRank(ranks, f.takeCalls()); !slices.Equal(calls, []string{"r0 fill", "r1 fill"}) {
					t.Errorf("got calls %q", calls)
				}
				if f.fetched != 2 {
					t.Errorf("fetched %d times, want 2", f.fetched)
				}
			})
		}
	}
}

// The fill had started, so the object exists even if the next coordinator has cached a 404.
func TestResumedFillBypassesTheNegativeCache(t *testing.T) {
	t.Parallel()
	data := pattern(300<<10 + 7)
	for _, at := range []int64{1, 100_000} {
		for _, failure := range []error{unavailable, cacheError(cacheapi.Internal)} {
			withAndWithoutSpool(t, func(t spoolTest) {
				f, ranks := threeNodes(t, zipName, 0)
				f.upstream[zipName] = data
				f.nodes[ranks[0]].breakAt, f.nodes[ranks[0]].breakErr = at, failure
				for _, id := range ranks[1:] {
					f.nodes[id].fillErr, f.nodes[id].negativeCached = cacheError(cacheapi.NotFound), true
				}
				checkGet(t, newCluster(t, f, t.change), request(t, zipName), data)
			})
		}
	}
}

func TestResumeFailsIfTheContentDiffers(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	other := bytes.Clone(data)
	other[50_000]++
	for name, second := range map[string][]byte{"other bytes": other, "too short": data[:60_000], "longer": append(bytes.Clone(data), 1)} {
		for _, unsized := range []bool{false, true} {
			if unsized && name == "longer" {
				continue // undetectable: the prefix matches and no size was declared
			}
			withAndWithoutSpool(t, func(t spoolTest) {
				f, ranks := threeNodes(t, zipName, 0)
				f.upstream[zipName] = data
				for _, id := range ranks {
					f.nodes[id].unsized = unsized
				}
				f.nodes[ranks[0]].breakAt, f.nodes[ranks[0]].readDelay = 100_000, time.Millisecond
				time.AfterFunc(2*time.Millisecond, func() {
					f.mu.Lock()
					defer f.mu.Unlock()
					f.upstream[zipName] = second
				})
				got, _, err := get(t, newCluster(t, f, t.change), request(t, zipName))
				if err == nil || !bytes.Equal(got, data[:100_000]) {
					t.Errorf("%s: got %d bytes, %v, want 100000 and an error", name, len(got), err)
				}
			})
		}
	}
	// If the digest is known, nodes with different content reject the request.
	withAndWithoutSpool(t, func(t spoolTest) {
		f, ranks := threeNodes(t, zipName, 0)
		f.nodes[ranks[0]].objects[zipName], f.nodes[ranks[0]].breakAt = data, 100_000
		f.nodes[ranks[1]].objects[zipName], f.nodes[ranks[2]].objects[zipName] = other, other
		got, _, err := get(t, newCluster(t, f, t.change), request(t, zipName))
		if err == nil || !bytes.Equal(got, data[:100_000]) {
			t.Errorf("got %d bytes, %v, want 100000 and an error", len(got), err)
		}
	})
}

// The body resumes after a failure of the node itself (Internal, Busy). The body of a cached object
// also resumes after errors such as Broken and NotCached.
func TestBodyResumesOnlyAfterErrorsThatAnotherNodeCanAvoid(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	tests := []struct {
		reason   cacheapi.Reason
		cached   bool // if false, the object is being filled
		resumes  bool
		wantFill bool
	}{
		{cacheapi.Mismatch, false, false, false},
		{cacheapi.Broken, false, false, false},
		{cacheapi.Slow, false, false, false},
		{cacheapi.NotFound, false, false, false},
		{cacheapi.Internal, false, true, true},
		{cacheapi.Busy, false, true, true},
		{cacheapi.Mismatch, true, false, false},
		{cacheapi.Broken, true, true, false},
		{cacheapi.NotCached, true, true, false},
		{cacheapi.Internal, true, true, false},
		{cacheapi.Busy, true, true, false},
	}
	for _, test := range tests {
		withAndWithoutSpool(t, func(t spoolTest) {
			f, ranks := threeNodes(t, zipName, 0)
			f.upstream[zipName] = data
			f.nodes[ranks[0]].breakAt, f.nodes[ranks[0]].breakErr = 100_000, cacheError(test.reason)
			if test.cached {
				f.nodes[ranks[0]].objects[zipName], f.nodes[ranks[1]].objects[zipName] = data, data
			}
			got, _, err := get(t, newCluster(t, f, t.change), request(t, zipName))
			calls := len(slices.DeleteFunc(f.takeCalls(), func(call string) bool { return strings.HasSuffix(call, " cached") }))
			if refilled := f.fetched > 1; refilled != test.wantFill || test.cached && f.fetched > 0 {
				t.Errorf("%v, cached %t: %d upstream fetches, want a second fill: %t", test.reason, test.cached, f.fetched, test.wantFill)
			}
			if test.resumes && (err != nil || !bytes.Equal(got, data) || calls != 2) {
				t.Errorf("%v, cached %t: got %d bytes, %v after %d calls", test.reason, test.cached, len(got), err, calls)
			}
			if !test.resumes && (!reasonIs(err, test.reason) || len(got) > 100_000 || calls != 1) {
				t.Errorf("%v, cached %t: got %d bytes, %v after %d calls, want that reason", test.reason, test.cached, len(got), err, calls)
			}
		})
	}
}

// A mutable object is requested again from the start, because it may differ between nodes.
func TestSmallObjectsAreBufferedToHideNodeFailures(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	for name, want := range map[string][]string{
		modName:  {"r0 fill", "r1 fill@100000"},
		listName: {"r0 fill", "r1 fill"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, ranks := threeNodes(t, name, 0)
			for _, id := range ranks {
				f.nodes[id].objects[name] = data
			}
			f.nodes[ranks[0]].breakAt = 100_000
			obj, err := newCluster(t, f, nil).Get(t.Context(), request(t, name))
			if err != nil {
				t.Fatal(err)
			}
			if _, ok := obj.Body.(io.ReadSeeker); !ok {
				t.Errorf("%s: the body is a %T, which cannot seek", name, obj.Body)
			}
			if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%s: got %d bytes, %v", name, len(got), err)
			}
			if err := obj.Body.Close(); err != nil {
				t.Error(err)
			}
			if calls := byRank(ranks, f.takeCalls()); !slices.Equal(calls, want) && name != modName {
				t.Errorf("%s: got calls %q, want %q", name, calls, want)
			}
		})
	}
	// An object that is too large to buffer is streamed.
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].objects[listName] = pattern(3 << 20)
		obj := checkGet(t, newCluster(t, f, nil), request(t, listName), pattern(3<<20))
		if obj.Size != 3<<20 {
			t.Errorf("got %+v", obj)
		}
	})
}

func TestUnspooledZipSupportsSeeking(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, zipName, 1)
		for _, id := range ranks {
			f.nodes[id].objects[zipName] = data
		}
		req := request(t, zipName)
		req.Whole = true
		obj, err := newCluster(t, f, nil).Get(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		defer obj.Body.Close()
		body := obj.Body.(io.ReadSeeker)
		if n, err := body.Seek(0, io.SeekEnd); n != int64(len(data)) || err != nil {
			t.Errorf("the end is at %d, %v", n, err)
		}
		if n, err := body.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
			t.Errorf("at the end: %d, %v", n, err)
		}
		if _, err := body.Seek(-1, io.SeekStart); err == nil {
			t.Error("could seek before the start")
		}
		checkCalls(t, f, ranks[1]+" cached") // seeking makes no further calls
		for _, from := range []int64{0, 200_000, 100_000} {
			if _, err := body.Seek(from, io.SeekStart); err != nil {
				t.Fatal(err)
			}
			got := make([]byte, 50_000)
			if _, err := io.ReadFull(body, got); err != nil || !bytes.Equal(got, data[from:from+50_000]) {
				t.Errorf("from %d: %v", from, err)
			}
		}
		calls := f.takeCalls()
		for i, want := range []string{"@200000", "@100000"} {
			if i >= len(calls) || !strings.HasSuffix(calls[i], want) {
				t.Errorf("got calls %q, want offsets 200000 and 100000", calls)
			}
		}
		// Reads after a seek also resume when a node fails.
		f.change(ranks[0], func(n *fakeNode) { n.breakAt = 20_000 })
		f.change(ranks[1], func(n *fakeNode) { n.breakAt = 20_000 })
		if _, err := body.Seek(10_000, io.SeekStart); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 5_000)
		if _, err := io.ReadFull(body, got); err != nil || !bytes.Equal(got, data[10_000:15_000]) {
			t.Errorf("from 10000: %v", err)
		}
		f.change(ranks[0], func(n *fakeNode) { n.breakAt = 0 })
		f.change(ranks[1], func(n *fakeNode) { n.breakAt = 0 })
		got = make([]byte, 50_000)
		if _, err := io.ReadFull(body, got); err != nil || !bytes.Equal(got, data[15_000:65_000]) {
			t.Errorf("from 15000: %v", err)
		}
	})
}

func TestCancelingWhileSwitchingNodesAbortsTheRead(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	withAndWithoutSpool(t, func(t spoolTest) {
		f, ranks := threeNodes(t, zipName, 1)
		for _, id := range ranks {
			f.nodes[id].objects[zipName], f.nodes[id].silent = data, id != ranks[1]
		}
		f.nodes[ranks[1]].breakAt = 100_000
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		obj, err := newCluster(t, f, t.change).Get(ctx, request(t, zipName))
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, cancel)
		start := time.Now()
		n, err := io.Copy(io.Discard, obj.Body)
		if !errors.Is(err, context.Canceled) || n > 100_000 {
			t.Errorf("got %d bytes, %v, want context.Canceled", n, err)
		}
		if took := time.Since(start); took != time.Second {
			t.Errorf("took %v, want 1s", took)
		}
		obj.Body.Close()
	})
}
