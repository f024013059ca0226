package node_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

// manyMods returns the go.mod files of n modules, keyed by object name.
func manyMods(n int) map[string]string {
	bodies := map[string]string{}
	for i := range n {
		path := fmt.Sprintf("example.com/m%04d", i)
		bodies[path+"/@v/v1.0.0.mod"] = "module " + path + "\n"
	}
	return bodies
}

// startPrefetch requests a prefetch of t in the background. The channel yields its result.
func startPrefetch(ctx context.Context, n *node.Node, t target.Target) <-chan error {
	done := make(chan error, 1)
	go func() {
		obj, err := n.Get(ctx, cacheapi.Request{Target: t, Purpose: purpose.Prefetch})
		if err == nil {
			obj.Body.Close()
		}
		done <- err
	}()
	return done
}

func TestPrefetchedZipIsServedFromDisk(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(1<<20))
	n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL), Readahead: true})
	zip := fileOf(t, modPath, modVers, target.Zip)
	for range 2 {
		if err := <-startPrefetch(t.Context(), n, zip); err != nil {
			t.Fatal(err)
		}
	}
	got, obj, err := read(t.Context(), n, cacheapi.Request{Target: zip})
	if err != nil || !bytes.Equal(got, fake.Zip(modPath, modVers)) || obj.Source != cacheapi.Disk {
		t.Errorf("got %d bytes, %v, want all from the disk", len(got), err)
	}
	if got := fake.Count(".zip"); got != 1 {
		t.Errorf("%d requests upstream, want 1", got)
	}
}

// The client requests a file that is not being prefetched, and then the file at the end of the
// prefetch queue.
func TestClientDoesNotWaitForQueuedPrefetches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const many = 1000
		s := newScripted(manyMods(many + 1))
		s.delay = time.Second
		n, _ := newNode(t, node.Config{Source: s.behindClient(t, 8), Fills: 8, Readahead: true})
		name := func(i int) target.Target { return target.MustParse(fmt.Sprintf("example.com/m%04d/@v/v1.0.0.mod", i)) }
		var results []<-chan error
		for i := range many {
			results = append(results, startPrefetch(t.Context(), n, name(i)))
			synctest.Wait() // keeps the queue in this order
		}
		for _, i := range []int{many, many - 1} {
			start := time.Now()
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: name(i)}); err != nil || time.Since(start) != s.delay {
				t.Errorf("a client waited %v for module %d, %v, want %v", time.Since(start), i, err, s.delay)
			}
		}
		for i, done := range results {
			if err := <-done; err != nil || s.count(name(i).String()) != 1 {
				t.Errorf("module %d: %v, %d requests, want 1", i, err, s.count(name(i).String()))
			}
		}
	})
}

func TestQueuedPrefetchesAreCanceledWithTheirCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScripted(manyMods(20))
		s.delay = time.Second
		n, _ := newNode(t, node.Config{Source: s.behindClient(t, 8), Fills: 8, Readahead: true})
		ctx, cancel := context.WithCancel(t.Context())
		for name := range s.bodies {
			startPrefetch(ctx, n, target.MustParse(name))
		}
		synctest.Wait()
		cancel()
		time.Sleep(time.Minute)
		if got, want := len(s.fetched), 6; got != want || n.Fills() != 0 {
			t.Errorf("%d files fetched, %d fills left, want only the %d fetches that had started", got, n.Fills(), want)
		}
	})
}

// countingVCS is a version control source that has every go.mod and counts its fetches.
type countingVCS struct {
	upstream.VCS

	fetches int
}

func (v *countingVCS) Fetch(_ context.Context, t target.Target, _ cacheapi.Options) (*upstream.Response, error) {
	v.fetches++
	return &upstream.Response{Size: -1, Body: io.NopCloser(strings.NewReader("module " + t.Path + "\n"))}, nil
}

func TestPrefetchNeverUsesVersionControl(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(0))
	const other = "example.com/elsewhere"
	for name, test := range map[string]struct {
		list, private, path string
		want                cacheapi.Reason
	}{
		"proxy only":        {fake.URL, "", other, cacheapi.NotFound},
		"proxy then direct": {fake.URL + ",direct", "", other, cacheapi.NotCached},
		"direct":            {"direct", "", modPath, cacheapi.NotCached},
		"private":           {fake.URL + ",direct", "example.com", modPath, cacheapi.NotCached},
	} {
		t.Run(name, func(t *testing.T) {
			vcs := &countingVCS{}
			client, err := upstream.New(upstream.Config{List: test.list, Private: test.private, VCS: vcs, Dial: upstreamtest.Dial})
			if err != nil {
				t.Fatal(err)
			}
			n, _ := newNode(t, node.Config{Source: client, Private: test.private, Readahead: true})
			mod := fileOf(t, test.path, modVers, target.Mod)
			if err := <-startPrefetch(t.Context(), n, mod); cacheapi.ReasonOf(err) != test.want || vcs.fetches != 0 {
				t.Errorf("got %v after %d VCS fetches, want %v and no fetch", err, vcs.fetches, test.want)
			}
			if test.want != cacheapi.NotCached {
				return
			}
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: mod}); err != nil || vcs.fetches != 1 {
				t.Errorf("a client got %v after %d VCS fetches, want the file from version control", err, vcs.fetches)
			}
		})
	}
}

func TestPrefetchRequiresReadaheadAndFreeOrReclaimableDiskSpace(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	full := store.Usage{Limit: 100 << 20, Taken: 95 << 20}
	for name, test := range map[string]struct {
		off   bool
		usage store.Usage
		want  bool
	}{
		"off":                            {off: true},
		"full":                           {usage: full},
		"evicting recently used objects": {usage: store.Usage{Limit: full.Limit, Taken: full.Taken, LastEvicted: time.Now(), Unused: day / 2}},
		"evicting idle objects":          {usage: store.Usage{Limit: full.Limit, Taken: full.Taken, LastEvicted: time.Now(), Unused: 2 * day}, want: true},
		"read-only":                      {usage: store.Usage{ReadOnly: true}},
		"dead":                           {usage: store.Usage{Dead: true}},
		"room":                           {usage: store.Usage{Limit: full.Limit, Taken: 1 << 20}, want: true},
		"no limit":                       {want: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScripted(manyMods(1))
			n, _ := newNode(t, node.Config{Source: s, Readahead: !test.off, Usage: func() store.Usage { return test.usage }})
			mod := target.MustParse("example.com/m0000/@v/v1.0.0.mod")
			err := <-startPrefetch(t.Context(), n, mod)
			if test.want && err != nil || !test.want && cacheapi.ReasonOf(err) != cacheapi.Busy || (s.count(mod.String()) > 0) != test.want {
				t.Errorf("got %v after %d requests, want it fetched: %v", err, s.count(mod.String()), test.want)
			}
		})
	}
}
