package node_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/route"
)

// unreadableStore cannot open any file, as if permissions were wrong or the process had run out of
// file descriptors.
type unreadableStore struct{ *store.Disk }

func (unreadableStore) Open(ctx context.Context, _ string) (*store.Object, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return nil, errors.New("permission denied")
}

func TestUnreadableCopyCausesAnInternalErrorUnlessItCanBeRefetched(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.info"
	const info = `{"Version":"v1.0.0"}`
	tests := []struct {
		name    string
		offline bool
		peers   bool
		mode    cacheapi.Mode
		want    string
		reason  cacheapi.Reason
	}{
		{name: "is fetched while upstream has it", want: info},
		{name: "is an error for callers that may not fetch", mode: cacheapi.OnlyIfCached, reason: cacheapi.Internal},
		{name: "is an error offline", offline: true, reason: cacheapi.Internal},
		{name: "is an error offline in a cluster", offline: true, peers: true, reason: cacheapi.Internal},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			script := newScripted(map[string]string{name: info})
			script.offline = test.offline
			mem := storetest.NewDisk(t)
			cfg := node.Config{Store: unreadableStore{mem}, Documents: mem, Source: script}
			if test.peers {
				cfg.Peers = newPeers(t, "self")
			}
			n := node.New(cfg)
			t.Cleanup(func() { stopNode(n) })
			body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name), Mode: test.mode})
			if test.want == "" && (err == nil || cacheapi.ReasonOf(err) != test.reason) || test.want != "" && err != nil || string(body) != test.want {
				t.Errorf("got %q, %v, want %q or %v", body, err, test.want, test.reason)
			}
		})
	}
}

// deadStore is a store on an unreadable disk.
type deadStore struct{ *store.Disk }

func (deadStore) Open(context.Context, string) (*store.Object, error) { return nil, store.ErrDead }

// A node with a dead disk cannot store what it fetches. If that node fetched the object, a peer
// with a working disk would have to fetch it a second time.
func TestNodeWithADeadDiskFetchesOnlyIfNoPeerIsWritable(t *testing.T) {
	t.Parallel()
	const name, info = "example.com/m/@v/v1.0.0.info", `{"Version":"v1.0.0"}`
	tests := []struct {
		name  string
		peers []route.Coordinator // nil without a cluster
		fills bool
	}{
		{"alone", nil, true},
		{"without others", []route.Coordinator{{ID: "self", Self: true}}, true},
		{"with another", []route.Coordinator{{ID: "self", Self: true}, {ID: "n2"}}, false},
		{"with another in another region", []route.Coordinator{{ID: "self", Self: true}, {ID: "f1", Far: true}}, false},
		{"with another that is read-only", []route.Coordinator{{ID: "self", Self: true}, {ID: "n2", Full: true}}, true},
	}
	for _, test := range tests {
		for _, mode := range []cacheapi.Mode{cacheapi.AllowFill, cacheapi.Coordinate} {
			script, mem := newScripted(map[string]string{name: info}), storetest.NewDisk(t)
			cfg := node.Config{Store: deadStore{mem}, Documents: mem, Source: script}
			if test.peers != nil {
				peers := newPeers(t)
				peers.route = test.peers
				cfg.Peers = peers
			}
			n := node.New(cfg)
			t.Cleanup(func() { stopNode(n) })
			body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name), Mode: mode})
			if filled := err == nil && string(body) == info; filled != test.fills || !filled && !errors.Is(err, store.ErrDead) {
				t.Errorf("%s, mode %d: got %q, %v, want a fill: %v", test.name, mode, body, err, test.fills)
			}
		}
	}
}

// Clients cancel requests routinely, which must not alert operators.
func TestCanceledRequestIsNotLoggedAsADiskError(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	mem := storetest.NewDisk(t)
	n := node.New(node.Config{
		Store: unreadableStore{mem}, Documents: mem, Source: newScripted(nil), Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	t.Cleanup(func() { stopNode(n) })
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.Get(canceled, cacheapi.Request{Target: target.MustParse("example.com/m/@v/v1.0.0.zip")}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if strings.Contains(log.String(), "ERROR") {
		t.Errorf("got %s, want no error logged", &log)
	}
}

// openHangingStore blocks the second call to Open until h.recovered is closed.
type openHangingStore struct {
	*store.Disk

	opens     atomic.Int32
	blocked   chan struct{} // closed when that call blocks
	recovered chan struct{}
}

func (h *openHangingStore) Open(ctx context.Context, name string) (*store.Object, error) {
	if h.opens.Add(1) == 2 {
		close(h.blocked)
		<-h.recovered
	}
	return h.Disk.Open(ctx, name)
}

// writeHangingStore blocks Create or PutDocument, as h.step selects, until h.recovered is closed.
type writeHangingStore struct {
	*store.Disk

	step      string
	recovered chan struct{}
}

func (h *writeHangingStore) blockAt(step string) {
	if step == h.step {
		<-h.recovered
	}
}

func (h *writeHangingStore) Create(name string) (store.Pending, error) {
	h.blockAt("create")
	return h.Disk.Create(name)
}

func (h *writeHangingStore) PutDocument(name string, doc store.Document) error {
	h.blockAt("document")
	return h.Disk.PutDocument(name, doc)
}

// The fetched files must be stored after the disk recovers.
func TestMissesWaitAtMostASecondForHungDiskWrites(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 100_000)
	names := map[string]string{infoName: `{"Version":"v1.0.0"}`, modName: modBody, zipName: string(zip), "example.com/m/@v/list": "v1.0.0\n"}
	for _, step := range []string{"create", "document"} {
		synctest.Test(t, func(t *testing.T) {
			disk := &writeHangingStore{storetest.NewDisk(t), step, make(chan struct{})}
			script := newScripted(names)
			n := node.New(node.Config{Store: disk, Documents: disk, Source: script, Fills: 1})
			t.Cleanup(func() { stopNode(n) })
			for range 2 {
				for name, want := range names {
					began := time.Now()
					got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
					if took := time.Since(began); err != nil || string(got) != want || took > store.Patience {
						t.Errorf("%s hangs: %s: %d bytes, %v after %v", step, name, len(got), err, took)
					}
				}
			}
			close(disk.recovered)
			time.Sleep(2 * time.Minute)
			for name := range names {
				_, docErr := disk.Document(name)
				if got := script.count(name); docErr != nil && (got != 1 || !isStored(t, disk.Disk, name)) {
					t.Errorf("after %s hung: %s: %d fetches, want 1 and a stored copy", step, name, got)
				}
			}
		})
	}
}

// There is no other node to fail over to, so the released requests get the object from a new fill.
func TestAbandoningAFillBlockedOnTheDiskReleasesItsRequests(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.info"
	disk := &openHangingStore{Disk: storetest.NewDisk(t), blocked: make(chan struct{}), recovered: make(chan struct{})}
	n := node.New(node.Config{Store: disk, Documents: disk, Source: newScripted(map[string]string{name: `{"Version":"v1.0.0"}`})})
	t.Cleanup(func() { stopNode(n) })
	t.Cleanup(func() { close(disk.recovered) })
	results := make(chan error)
	request := func() {
		_, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
		results <- err
	}
	go request()
	<-disk.blocked
	go request()
	eventually(t, "both requests wait for the fill", func() bool { return n.Followers(name) == 2 })
	n.Abandon()
	wait := func(want error) {
		t.Helper()
		select {
		case err := <-results:
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		case <-time.After(30 * time.Second):
			t.Fatal("a request is still waiting for the hung disk")
		}
	}
	wait(nil)
	wait(nil)
	go request() // must succeed although the abandoned fill is still blocked
	wait(nil)
}
