package node_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/document"
)

// fakePurges implements document.Purges. If p.ready is not nil, Wait blocks until that channel is
// closed.
type fakePurges struct {
	*purge.Set

	ready chan struct{}
}

func (p fakePurges) Wait(ctx context.Context) error {
	if p.ready == nil {
		return nil
	}
	select {
	case <-p.ready:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p fakePurges) writeTombstone(t *testing.T, version string, lift bool) {
	t.Helper()
	names, err := purge.Names(module.Version{Path: "example.com/m", Version: version})
	if err == nil {
		_, err = p.Write(names, lift, "it leaks")
	}
	if err != nil {
		t.Fatal(err)
	}
}

// getBody requests name from n and returns the whole body.
func getBody(t *testing.T, n *node.Node, name string, mode cacheapi.Mode) (string, error) {
	t.Helper()
	obj, err := n.Get(t.Context(), cacheapi.Request{Target: target.MustParse(name), Mode: mode})
	if err != nil {
		return "", err
	}
	defer obj.Body.Close()
	body, err := io.ReadAll(obj.Body)
	return string(body), err
}

const (
	dir  = "example.com/m/@v/"
	info = `{"Version":"v1.0.0","Time":"2026-01-01T00:00:00Z"}`
)

func infoOf(version string) string { return strings.Replace(info, "v1.0.0", version, 1) }

func TestPurgedVersionIsRejectedInEveryRequestModeUntilThePurgeIsLifted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(map[string]string{dir + "v1.0.0.info": info, dir + "v1.1.0.info": infoOf("v1.1.0")})
		p := fakePurges{Set: purge.NewSet()}
		peers := newPeers(t, "self")
		n, mem := newNode(t, node.Config{Source: up, Purges: p, Peers: peers})
		storetest.Put(t, mem, dir+"v1.0.0.info", info, "")
		p.writeTombstone(t, "v1.0.0", false)
		for _, mode := range []cacheapi.Mode{cacheapi.AllowFill, cacheapi.Coordinate, cacheapi.OnlyIfCached, cacheapi.Peek} {
			got, err := getBody(t, n, dir+"v1.0.0.info", mode)
			if cacheapi.ReasonOf(err) != cacheapi.Purged || !strings.Contains(err.Error(), "it leaks") {
				t.Errorf("mode %d: got %q, %v, want Purged", mode, got, err)
			}
		}
		if h, err := n.Holding(t.Context(), target.MustParse(dir+"v1.0.0.info")); err != nil || h.GetCopy() != nil || h.GetNegative() != nil {
			t.Errorf("Holding() = %v, %v, want nothing", h, err)
		}
		obj := &cacheapi.Object{Size: int64(len(info)), Body: io.NopCloser(strings.NewReader(info))}
		if err := n.Take(t.Context(), target.MustParse(dir+"v1.0.0.info"), obj); cacheapi.ReasonOf(err) != cacheapi.Purged {
			t.Errorf("Take() = %v, want Purged", err)
		}
		if got := up.count(dir + "v1.0.0.info"); got != 0 || peers.peeks != 0 {
			t.Errorf("%d upstream requests and %d peeks at peers, want none", got, peers.peeks)
		}
		if got, err := getBody(t, n, dir+"v1.1.0.info", cacheapi.AllowFill); err != nil || got != infoOf("v1.1.0") {
			t.Errorf("another version: %q, %v", got, err)
		}
		p.writeTombstone(t, "v1.0.0", true)
		if got, err := getBody(t, n, dir+"v1.0.0.info", cacheapi.AllowFill); err != nil || got != info {
			t.Errorf("lifted: %q, %v", got, err)
		}
	})
}

// After the purge is lifted, the version must reappear although upstream's ETag has not changed.
func TestPurgedVersionIsUnlistedUntilThePurgeIsLifted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(map[string]string{listName: "v1.0.0\nv1.1.0\n"})
		up.etags[listName] = "same"
		p := fakePurges{Set: purge.NewSet()}
		n, mem := newNode(t, node.Config{Source: up, Purges: p})
		want := func(want string) {
			t.Helper()
			if got, err := getBody(t, n, listName, cacheapi.AllowFill); err != nil || got != want {
				t.Errorf("list is %q, %v, want %q", got, err, want)
			}
		}
		want("v1.0.0\nv1.1.0\n")
		p.writeTombstone(t, "v1.0.0", false)
		want("v1.1.0\n")
		time.Sleep(time.Hour)
		want("v1.1.0\n")
		if doc, err := mem.Document(listName); err != nil || string(doc.Body) != "v1.1.0\n" || doc.ETag != "" {
			t.Errorf("stored is %q with ETag %q, %v", doc.Body, doc.ETag, err)
		}
		p.writeTombstone(t, "v1.0.0", true)
		time.Sleep(time.Hour)
		want("v1.0.0\nv1.1.0\n")
		p.writeTombstone(t, "", false)
		if got, err := getBody(t, n, listName, cacheapi.AllowFill); cacheapi.ReasonOf(err) != cacheapi.Purged {
			t.Errorf("list of a purged module: %q, %v", got, err)
		}
	})
}

func TestLatestSkipsPurgedVersions(t *testing.T) {
	t.Parallel()
	const latest = "example.com/m/@latest"
	tests := []struct {
		name   string
		list   string
		purged []string
		want   string // expected version; empty if a purge error is expected
	}{
		{"none is purged", "v1.0.0\nv1.1.0\nv1.2.0-rc\n", nil, "v1.1.0"},
		{"an older version is purged", "v1.0.0\nv1.1.0\nv1.2.0-rc\n", []string{"v1.0.0"}, "v1.1.0"},
		{"the latest is purged", "v1.0.0\nv1.1.0\nv1.2.0-rc\n", []string{"v1.1.0"}, "v1.0.0"},
		{"all releases are purged", "v1.0.0\nv1.1.0\nv1.2.0-rc\n", []string{"v1.1.0", "v1.0.0"}, "v1.2.0-rc"},
		{"all versions are purged", "v1.0.0\nv1.1.0\nv1.2.0-rc\n", []string{"v1.1.0", "v1.0.0", "v1.2.0-rc"}, ""},
		{"there is no list", "", []string{"v1.1.0"}, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				up := newScripted(map[string]string{latest: infoOf("v1.1.0"), dir + "master.info": infoOf("v1.1.0")})
				if test.list != "" {
					up.bodies[listName] = []byte(test.list)
				}
				for version := range strings.FieldsSeq(test.list) {
					up.bodies[dir+version+".info"] = []byte(infoOf(version))
				}
				p := fakePurges{Set: purge.NewSet()}
				n, _ := newNode(t, node.Config{Source: up, Purges: p})
				for _, version := range test.purged {
					p.writeTombstone(t, version, false)
				}
				got, err := getBody(t, n, latest, cacheapi.AllowFill)
				switch {
				case test.want == "" && cacheapi.ReasonOf(err) != cacheapi.Purged:
					t.Errorf("got %q, %v, want Purged", got, err)
				case test.want != "" && (err != nil || got != infoOf(test.want)):
					t.Errorf("got %q, %v, want %s", got, err, test.want)
				}
				purged := p.CheckVersion(module.Version{Path: "example.com/m", Version: "v1.1.0"}) != nil
				if got, err := getBody(t, n, dir+"master.info", cacheapi.AllowFill); (cacheapi.ReasonOf(err) == cacheapi.Purged) != purged {
					t.Errorf("a query for it: %q, %v", got, err)
				}
			})
		})
	}
}

// The version that upstream returns for @latest is purged. The requesting node, not the
// coordinator, must pick the next-best version: that version may be cached in the requesting node's
// region, where a coordinator in another region would not find it.
func TestRequestingNodePicksTheNextBestVersionIfTheLatestIsPurged(t *testing.T) {
	t.Parallel()
	const latest = "example.com/m/@latest"
	files := map[string]string{latest: infoOf("v1.1.0"), listName: "v1.0.0\nv1.1.0\n", dir + "v1.0.0.info": info}
	synctest.Test(t, func(t *testing.T) {
		up, far := newScripted(files), newScripted(files)
		p := fakePurges{Set: purge.NewSet()}
		p.writeTombstone(t, "v1.1.0", false)
		home, mem := newNode(t, node.Config{Source: up, Purges: p})
		peers := newPeers(t, "far1")
		peers.coordinate = func(ctx context.Context, _ string, req cacheapi.Request) (*cacheapi.Object, error) {
			return home.Get(ctx, req)
		}
		peers.peek = func(t target.Target) (*cacheapi.Object, error) {
			if t.Kind != target.Info {
				return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
			}
			return storedObject([]byte(info), ""), nil
		}
		for _, purges := range []document.Purges{p, nil} { // the requesting node may not have received the purge yet
			n, _ := newNode(t, node.Config{Source: far, Peers: peers, Purges: purges})
			if got, err := getBody(t, n, latest, cacheapi.AllowFill); err != nil || got != info {
				t.Errorf("got %q, %v, want v1.0.0", got, err)
			}
		}
		if got := up.count(dir+"v1.0.0.info") + far.count(dir+"v1.0.0.info"); got != 0 {
			t.Errorf("%d upstream requests for a file that is cached in the region", got)
		}
		storetest.Put(t, mem, dir+"v1.0.0.info", info, "")
		if body, changed, err := home.Renew(t.Context(), target.MustParse(latest), 1); body != nil || changed || err != nil {
			t.Errorf("Renew() = %q, %v, %v, want nothing new", body, changed, err)
		}
	})
}

// The purge has reached the coordinators of @latest and of the version, but not that of the list.
func TestLatestSkipsAVersionWhosePurgeHasReachedOnlySomeNodes(t *testing.T) {
	t.Parallel()
	const latest = "example.com/m/@latest"
	files := map[string]string{latest: infoOf("v1.1.0"), listName: "v1.0.0\nv1.1.0\n", dir + "v1.0.0.info": info}
	synctest.Test(t, func(t *testing.T) {
		p := fakePurges{Set: purge.NewSet()}
		p.writeTombstone(t, "v1.1.0", false)
		ahead, _ := newNode(t, node.Config{Source: newScripted(files), Purges: p})
		behind, _ := newNode(t, node.Config{Source: newScripted(files)})
		peers := newPeers(t, "far1")
		peers.coordinate = func(ctx context.Context, _ string, req cacheapi.Request) (*cacheapi.Object, error) {
			if req.Target.Kind == target.List {
				return behind.Get(ctx, req)
			}
			return ahead.Get(ctx, req)
		}
		n, _ := newNode(t, node.Config{Source: newScripted(files), Peers: peers})
		if got, err := getBody(t, n, latest, cacheapi.AllowFill); err != nil || got != info {
			t.Errorf("got %q, %v, want v1.0.0", got, err)
		}
	})
}

func TestPurgeDuringAFillFailsWaitingRequestsAndDiscardsTheObject(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(map[string]string{dir + "v1.0.0.info": info})
		up.delay = time.Minute
		p := fakePurges{Set: purge.NewSet()}
		n, mem := newNode(t, node.Config{Source: up, Purges: p})
		results := make(chan error, 2)
		for range 2 {
			go func() {
				_, err := n.Get(t.Context(), cacheapi.Request{Target: target.MustParse(dir + "v1.0.0.info")})
				results <- err
			}()
		}
		time.Sleep(time.Second)
		start := time.Now()
		p.writeTombstone(t, "v1.0.0", false)
		n.Drop(p.Purged)
		for range 2 {
			if err := <-results; cacheapi.ReasonOf(err) != cacheapi.Purged {
				t.Errorf("a waiting request got %v", err)
			}
		}
		synctest.Wait()
		if time.Since(start) > time.Second || n.Fills() != 0 {
			t.Errorf("%d fills run after %v", n.Fills(), time.Since(start))
		}
		if _, err := mem.Stat(dir + "v1.0.0.info"); err == nil {
			t.Error("it was stored")
		}
	})
}

func TestObjectPurgedBeforeItsDelayedWriteIsNeitherServedNorStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := newScripted(map[string]string{dir + "v1.0.0.info": info})
		p := fakePurges{Set: purge.NewSet()}
		var isHidden atomic.Bool
		isHidden.Store(true)
		mem := storetest.OpenDisk(t, store.DiskConfig{Purged: func(name string) bool { return isHidden.Load() && p.Purged(name) }})
		n := node.New(node.Config{Store: mem, Documents: mem, Source: up, Purges: p})
		if _, err := getBody(t, n, dir+"v1.0.0.info", cacheapi.AllowFill); err != nil {
			t.Fatal(err)
		}
		p.writeTombstone(t, "v1.0.0", false)
		if _, err := getBody(t, n, dir+"v1.0.0.info", cacheapi.AllowFill); cacheapi.ReasonOf(err) != cacheapi.Purged {
			t.Errorf("request for the pending write: %v, want Purged", err)
		}
		time.Sleep(time.Minute)
		stopNode(n)
		isHidden.Store(false) // otherwise Stat hides a purged object
		if _, err := mem.Stat(dir + "v1.0.0.info"); err == nil {
			t.Error("the purged object was stored")
		}
	})
}

func TestRequestsWaitUntilPurgesAreLoaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := fakePurges{Set: purge.NewSet(), ready: make(chan struct{})}
		n, mem := newNode(t, node.Config{Source: newScripted(nil), Purges: p})
		storetest.Put(t, mem, dir+"v1.0.0.info", info, "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.Get(ctx, cacheapi.Request{Target: target.MustParse(dir + "v1.0.0.info")}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("before the purges were loaded: %v", err)
		}
		p.writeTombstone(t, "v1.0.0", false)
		close(p.ready)
		if _, err := getBody(t, n, dir+"v1.0.0.info", cacheapi.AllowFill); cacheapi.ReasonOf(err) != cacheapi.Purged {
			t.Errorf("after the purges were loaded: %v", err)
		}
	})
}

// The node must fall back neither to upstream nor to its stale list.
func TestPurgeErrorFromACoordinatorIsReturnedWithoutFallback(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		peers := newPeers(t, "n1", "n2")
		peers.coordinate = func(context.Context, string, cacheapi.Request) (*cacheapi.Object, error) {
			return nil, &cacheapi.Error{Reason: cacheapi.Purged, Text: "purged"}
		}
		up := newScripted(map[string]string{dir + "v1.0.0.info": info, listName: "v1.0.0\n"})
		n, mem := newNode(t, node.Config{Source: up, Peers: peers})
		storetest.Put(t, mem, dir+"v1.1.0.info", infoOf("v1.1.0"), "")
		if err := mem.PutDocument(listName, store.Document{Body: []byte("v1.0.0\n"), Fetched: time.Now().Add(-time.Hour)}); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{dir + "v1.0.0.info", listName} {
			if got, err := getBody(t, n, name, cacheapi.AllowFill); cacheapi.ReasonOf(err) != cacheapi.Purged {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
			if up.count(name) != 0 {
				t.Errorf("%s was requested from upstream", name)
			}
		}
	})
}
