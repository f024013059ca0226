package peer_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/ring"
)

const firstZip = "example.com/m0/@v/v1.0.0.zip"

// replicasOf returns the IDs of a target's replicas in region "a", and of the nodes ranked after
// them.
func replicasOf(t *testing.T, view *ring.View, name string) (replicas, spare []string) {
	t.Helper()
	p := ring.OfTarget(target.MustParse(name))
	for i, m := range view.Next().Ranks("a", p) {
		if i < view.Next().ReplicaCount("a") {
			replicas = append(replicas, view.Member(m).ID)
		} else {
			spare = append(spare, view.Member(m).ID)
		}
	}
	return replicas, spare
}

// hasStored reports whether a node's disk has the named object, with the same content as upstream.
func (w *world) hasStored(id, name string) bool {
	w.t.Helper()
	if !target.MustParse(name).Kind.Immutable() {
		doc, err := w.disks[id].Document(name)
		return err == nil && bytes.Equal(doc.Body, w.up.files[name])
	}
	obj, err := w.disks[id].Open(w.t.Context(), name)
	if err != nil {
		return false
	}
	defer obj.File.Close()
	want := w.up.files[name]
	got := make([]byte, obj.Size)
	_, err = obj.File.ReadAt(got, 0)
	return err == nil && bytes.Equal(got, want)
}

func (w *world) await(limit time.Duration, what string, ok func() bool) {
	w.t.Helper()
	for start := time.Now(); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Since(start) > limit {
			w.t.Fatalf("timed out after %v waiting until %s", limit, what)
		}
	}
}

// Whichever node fetches an object, both replicas have it within 6 s (the write of a small file may
// be delayed by 5 s). After one replica dies, the other serves the object without an upstream
// request.
func TestFetchedObjectsAreCopiedToBothReplicas(t *testing.T) {
	t.Parallel()
	for from := range 4 { // rank of the node that gets the request: the coordinator, the other replica, then two non-replicas
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, filesOf(t, 1, 300<<10))
			w.copies = &copies.Config{}
			all := members(4, "a")
			view := ringtest.View(t, all...)
			for _, m := range all {
				w.start(m.ID, view, nil)
			}
			gateway := w.connect("a-gw", view)
			for name := range w.up.files {
				replicas, spare := replicasOf(t, view, name)
				w.checkFetch(gateway, slices.Concat(replicas, spare)[from], name)
			}
			time.Sleep(6 * time.Second)
			for name := range w.up.files {
				replicas, _ := replicasOf(t, view, name)
				for _, id := range replicas {
					if !w.hasStored(id, name) {
						t.Errorf("%s has no %s", id, name)
					}
				}
				if got := w.up.count(name); got != 1 {
					t.Errorf("%s: %d upstream requests, want 1", name, got)
				}
			}
			replicas, _ := replicasOf(t, view, firstZip)
			for _, m := range all {
				if lag, hints := w.nodes[m.ID].keeper.Lag(), w.nodes[m.ID].keeper.Hints(); lag != 0 || hints != 0 {
					t.Errorf("%s: lag of %v, %d hints, want none", m.ID, lag, hints)
				}
			}
			w.kill(replicas[0])
			w.checkFetch(gateway, replicas[1], firstZip)
			if got := w.up.count(firstZip); got != 1 {
				t.Errorf("%d upstream requests, want 1", got)
			}
		})
	}
}

func TestZipAndItsHashesAreReplicatedWithinASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 300<<10))
		w.copies = &copies.Config{}
		all := members(3, "a")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, nil)
		}
		replicas, _ := replicasOf(t, view, firstZip)
		w.checkFetch(w.connect("a-gw", view), replicas[0], firstZip)
		time.Sleep(time.Second)
		first, err := w.disks[replicas[0]].Stat(firstZip)
		if err != nil {
			t.Fatal(err)
		}
		second, err := w.disks[replicas[1]].Stat(firstZip)
		if err != nil || second.Proof != first.Proof || second.SHA256 != first.SHA256 {
			t.Errorf("the copy is %+v, %v, want %+v", second, err, first)
		}
	})
}

// A replica that was down receives the objects that it missed, even if the node with the hints
// restarted in the meantime.
func TestHintsSurviveARestartAndReachTheReturningReplica(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, filesOf(t, 3, 100<<10))
			w.copies = &copies.Config{Dir: dir}
			all := members(2, "a")
			view := ringtest.View(t, all...)
			for _, m := range all {
				w.start(m.ID, view, nil)
			}
			gateway := w.connect("a-gw", view)
			w.kill("a-2")
			for name := range w.up.files {
				w.checkFetch(gateway, "a-1", name)
			}
			time.Sleep(10 * time.Second)
			want := 0
			for name := range w.up.files {
				if target.MustParse(name).Kind.Immutable() {
					want++
				}
			}
			hints := filepath.Join(dir, "a-1", "a-2.hints")
			if _, err := os.Stat(hints); err != nil || w.nodes["a-1"].keeper.Hints() != want {
				t.Errorf("%d hints (%v), want %d", w.nodes["a-1"].keeper.Hints(), err, want)
			}
			if lag := w.nodes["a-1"].keeper.Lag(); lag < 4*time.Second {
				t.Errorf("lag of %v", lag)
			}
			if restart {
				w.kill("a-1")
				w.start("a-1", view, nil)
			}
			w.start("a-2", view, nil)
			w.await(30*time.Second, "a-2 has everything", func() bool {
				for name := range w.up.files {
					if target.MustParse(name).Kind.Immutable() && !w.hasStored("a-2", name) {
						return false
					}
				}
				return true
			})
			w.await(5*time.Second, "no hints are pending", func() bool { return w.nodes["a-1"].keeper.Hints() == 0 })
			time.Sleep(time.Second)
			if _, err := os.Stat(hints); err == nil {
				t.Error("the file of hints is still there")
			}
			for name := range w.up.files {
				if got := w.up.count(name); got != 1 {
					t.Errorf("%s: %d upstream requests, want 1", name, got)
				}
			}
		})
	}
}

func TestConflictingCopiesAreLoggedAndNotOverwritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 100<<10))
		log := &logBuffer{}
		w.copies = &copies.Config{Logger: slog.New(slog.NewTextHandler(log, nil))}
		all := members(2, "a")
		view := ringtest.View(t, all...)
		storetest.Put(t, w.disk("a-2"), firstZip, "something else", "h1:x")
		for _, m := range all {
			// Without peers, the node fills from upstream instead of finding the other copy.
			w.start(m.ID, view, func(cfg *node.Config) { cfg.Peers = nil })
		}
		w.checkFetch(w.connect("a-gw", view), "a-1", firstZip)
		time.Sleep(time.Minute)
		if entry, err := w.disks["a-2"].Stat(firstZip); err != nil || entry.H1 != "h1:x" || !w.hasStored("a-1", firstZip) {
			t.Errorf("the other copy is %+v, %v", entry, err)
		}
		if lag := w.nodes["a-1"].keeper.Lag(); lag != 0 {
			t.Errorf("replication lag is %v, want 0", lag)
		}
		if got := strings.Count(log.String(), "level=ERROR"); got != 2 { // one on each node
			t.Errorf("%d errors in the log, want 2:\n%s", got, log)
		}
	})
}

type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestReplicationOfSeveralZipsStaysWithinTheRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, zips = 1 << 20, 8
		w := newWorld(t, filesOf(t, zips, 1<<20))
		w.copies = &copies.Config{Rate: rate}
		all := members(2, "a")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, nil)
		}
		var total int
		start := time.Now()
		for i := range zips {
			name := fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i)
			total += len(w.up.files[name])
			storetest.Put(t, w.nodes["a-1"].keeper.Store(), name, string(w.up.files[name]), "h1:x")
		}
		stored := func() (n int) {
			for i := range zips {
				if entry, err := w.disks["a-2"].Stat(fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i)); err == nil {
					n += int(entry.Size)
				}
			}
			return n
		}
		for stored() < total {
			time.Sleep(100 * time.Millisecond)
			took := time.Since(start)
			if limit := int(took.Seconds()*rate) + rate/2; stored() > limit {
				t.Fatalf("%d bytes after %v, want %d at most", stored(), took, limit)
			}
			if took > 5*time.Minute {
				t.Fatalf("%d of %d bytes after %v", stored(), total, took)
			}
		}
		if took, want := time.Since(start), time.Duration(total/rate)*time.Second; took > 2*want {
			t.Errorf("took %v, want about %v", took, want)
		}
	})
}
