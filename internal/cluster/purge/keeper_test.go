package purge_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	bad  = dir + "v1.0.0.zip"
	good = dir + "v1.1.0.zip"
)

// purgeVersion purges or lifts example.com/m@v1.0.0 through k, and returns the space-separated IDs
// of the nodes that did and did not confirm.
func purgeVersion(t *testing.T, k *keeper, lift bool) (confirmed, unconfirmed string) {
	t.Helper()
	resp, err := k.Purge(t.Context(), names(t, "example.com/m", "v1.0.0"), lift, "because", false)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(resp.GetConfirmed(), " "), strings.Join(resp.GetUnconfirmed(), " ")
}

func wantStored(t *testing.T, k *keeper, want ...string) {
	t.Helper()
	if got := k.disk.stored(); !slices.Equal(got, want) {
		t.Errorf("%s holds %v, want %v", k.id, got, want)
	}
}

func TestPurgeAndLiftReachAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b", "c")
		var all []*keeper
		for _, id := range []string{"a", "b", "c"} {
			all = append(all, w.start(id, newDisk(t, bad, good)))
		}
		time.Sleep(3 * time.Second)
		if confirmed, unconfirmed := purgeVersion(t, all[1], false); confirmed != "a b c" || unconfirmed != "" {
			t.Errorf("confirmed by %q, not by %q", confirmed, unconfirmed)
		}
		for _, k := range all {
			wantStored(t, k, good)
			if err := k.set.Check(bad); cacheapi.ReasonOf(err) != cacheapi.Purged {
				t.Errorf("%s: Check returned %v, want a Purged error", k.id, err)
			}
		}
		if x := all[0].Explain(bad); x.GetText() != "because" || x.GetEpoch() != uint64(time.Now().Add(-x.GetAge().AsDuration()).UnixMilli())+1 {
			t.Errorf("Explain returned %v", x)
		}
		if confirmed, _ := purgeVersion(t, all[2], true); confirmed != "a b c" {
			t.Errorf("the lift is confirmed by %q", confirmed)
		}
		if all[0].set.Purged(bad) || all[0].Explain(bad) != nil {
			t.Error("it is still purged")
		}
		_, err := all[0].Purge(t.Context(), names(t, "example.com/m", "v1.0.0"), true, "", false)
		if cacheapi.ReasonOf(err) != cacheapi.Malformed {
			t.Errorf("lifting a version that is not purged: %v", err)
		}
	})
}

// A node that is cut off during a purge is reported as unconfirmed, and keeps its copy until the
// network partition heals.
func TestPurgesFromBothSidesMergeAfterANetworkPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b", "c")
		a, b, c := w.start("a", newDisk(t, bad, good)), w.start("b", newDisk(t, bad, good)), w.start("c", newDisk(t, bad, good))
		time.Sleep(3 * time.Second)
		w.Split(1, "c")
		start := time.Now()
		if confirmed, unconfirmed := purgeVersion(t, a, false); confirmed != "a b" || unconfirmed != "c" || time.Since(start) > 6*time.Second {
			t.Errorf("confirmed by %q, not by %q after %v", confirmed, unconfirmed, time.Since(start))
		}
		if _, err := c.Purge(t.Context(), names(t, "example.com/other", ""), false, "", false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		wantStored(t, b, good)
		wantStored(t, c, bad, good)
		w.Split(0, "c")
		time.Sleep(2 * time.Second)
		for _, k := range []*keeper{a, b, c} {
			wantStored(t, k, good)
			if !k.set.Purged("example.com/other/@latest") || k.set.Digest() != a.set.Digest() {
				t.Errorf("%s has different tombstones", k.id)
			}
		}
	})
}

// A node that was down during a purge receives it before serving. After another restart, it must
// enforce the purge from its own file, even without peers.
func TestRestartedNodeReceivesMissedPurgesBeforeItServesRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		a, b := w.start("a", newDisk(t, bad)), w.start("b", newDisk(t, bad))
		time.Sleep(2 * time.Second)
		b.stop()
		purgeVersion(t, a, false)
		time.Sleep(2 * time.Hour)
		b = w.start("b", b.disk)
		if err := b.Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
		if !b.set.Purged(bad) {
			t.Error("b serves a version that was purged while it was down")
		}
		time.Sleep(time.Second)
		wantStored(t, b)
		b.stop()
		a.stop()
		b.disk.names = []string{bad} // as if a crash had prevented the deletion
		b = w.start("b", b.disk)
		if !b.set.Purged(bad) {
			t.Error("b lost the purge in a restart")
		}
		time.Sleep(time.Second)
		wantStored(t, b)
	})
}

func TestStartupWaits5sOnlyIfPeersAreExpected(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name     string
		seeded   bool
		hadPeers bool
		want     time.Duration
	}{
		{"first node of a new cluster", false, false, 0},
		{"with seeds that are down", true, false, 5 * time.Second},
		{"has had peers before", false, true, 5 * time.Second},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newCluster(t, "a", "b")
				k := w.start("a", newDisk(t), func(cfg *purge.Config) {
					cfg.Seeded = test.seeded
					if test.hadPeers {
						cfg.State.Heard = time.Now().Add(-time.Hour)
					}
				})
				ctx, cancel := context.WithTimeout(t.Context(), test.want-time.Millisecond)
				defer cancel()
				if err := k.Wait(ctx); test.want > 0 && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Wait returned before %v: %v", test.want, err)
				}
				start := time.Now()
				if err := k.Wait(t.Context()); err != nil || time.Since(start) > 2*time.Millisecond {
					t.Errorf("Wait returned %v too late, %v", time.Since(start), err)
				}
			})
		})
	}
}

func TestNewPurgeWinsEvenIfAPeerHasALiftWithAHigherEpoch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		w.Split(1, "b")
		noChanges := func(cfg *purge.Config) { cfg.Changed = func() <-chan struct{} { return nil } } // prevents an immediate sync when the link returns
		a, b := w.start("a", newDisk(t), noChanges), w.start("b", newDisk(t, bad), noChanges)
		time.Sleep(time.Second)
		for range 3 {
			purgeVersion(t, a, false)
			purgeVersion(t, a, true)
		}
		w.Split(0, "b")
		if confirmed, _ := purgeVersion(t, b, false); confirmed != "a b" {
			t.Errorf("confirmed by %q", confirmed)
		}
		if !a.set.Purged(bad) || !b.set.Purged(bad) {
			t.Errorf("purged at a: %v, at b: %v", a.set.Purged(bad), b.set.Purged(bad))
		}
	})
}

// A node that fails to save a purge or to delete the purged objects must still block the version,
// and must retry the failed step.
func TestPurgeIsUnconfirmedIfSavingOrDeletingFails(t *testing.T) {
	t.Parallel()
	for _, failing := range []string{"the file", "the disk"} {
		t.Run(failing, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newCluster(t, "a", "b")
				a, b := w.start("a", newDisk(t, bad)), w.start("b", newDisk(t, bad))
				time.Sleep(2 * time.Second)
				blocked := filepath.Join(w.dir, "b")
				if failing == "the file" {
					if err := errors.Join(os.RemoveAll(blocked), os.MkdirAll(filepath.Join(blocked, "by a folder"), 0o777)); err != nil {
						t.Fatal(err)
					}
				} else {
					b.disk.fail(errors.New("it does not like this"))
				}
				if confirmed, unconfirmed := purgeVersion(t, a, false); confirmed != "a" || unconfirmed != "b" {
					t.Errorf("confirmed by %q, not by %q", confirmed, unconfirmed)
				}
				if !b.set.Purged(bad) {
					t.Error("b does not block the version")
				}
				b.disk.fail(nil)
				if failing == "the file" {
					if err := os.RemoveAll(blocked); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(2 * time.Minute)
				wantStored(t, b)
				if confirmed, _ := purgeVersion(t, a, false); confirmed != "a b" {
					t.Errorf("later confirmed by %q", confirmed)
				}
			})
		})
	}
}

func TestSlowDeletionIsUnconfirmedAndFinishesInTheBackground(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		a, b := w.start("a", newDisk(t, bad)), w.start("b", newDisk(t, bad))
		time.Sleep(2 * time.Second)
		a.disk.delay, b.disk.delay = 20*time.Second, 10*time.Second
		start := time.Now()
		resp, err := a.Purge(t.Context(), names(t, "example.com/m", ""), false, "", false)
		if err != nil || len(resp.GetConfirmed()) != 0 || len(resp.GetUnconfirmed()) != 2 || time.Since(start) > 7*time.Second {
			t.Errorf("got %v, %v after %v", resp, err, time.Since(start))
		}
		time.Sleep(30 * time.Second)
		wantStored(t, a)
		wantStored(t, b)
	})
}

// A node that returns after a purge of an older release has expired must delete the purged objects, but only those and
// only once: copies stored afterwards are kept.
func TestExpiredPurgeStillDeletesCopiesOnAReturningNode(t *testing.T) {
	t.Parallel()
	for _, hadPeers := range []bool{true, false} { // whether node "b" has previously synced with node "a"
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a", "b")
			a := w.start("a", newDisk(t, good))
			d := newDisk(t, bad, good, "sumdb/sum.golang.org/latest")
			if !hadPeers {
				w.Split(1, "b")
			}
			b := w.start("b", d)
			time.Sleep(time.Minute)
			w.Split(1, "b")
			b.stop()
			a.stop()
			w.saveUnmarked("a", 32*day)
			a = w.start("a", a.disk)
			w.Split(0, "b")
			b = w.start("b", d)
			if err := b.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
			if !hadPeers { // in this case, b.Wait returns before the initial sync
				time.Sleep(time.Second)
			}
			wantStored(t, b, good, "sumdb/sum.golang.org/latest")
			if a.set.Purged(bad) || b.set.Purged(bad) {
				t.Error("the version is still blocked after 30 days")
			}
			d.mu.Lock()
			d.names = []string{bad, good}
			d.mu.Unlock()
			time.Sleep(10 * time.Minute)
			wantStored(t, b, bad, good)
			b.stop()
			b = w.start("b", d)
			time.Sleep(10 * time.Minute)
			wantStored(t, b, bad, good)
		})
	}
}

func TestPurgeRemovesTheVersionFromTheStoredListAndClearsItsETag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a")
		a := w.start("a", newDisk(t))
		list := store.Document{Body: []byte("v1.0.0\nv1.1.0\n"), ETag: "x", LastModified: "y", Source: "up"}
		if err := a.disk.PutDocument(dir+"list", list); err != nil {
			t.Fatal(err)
		}
		purgeVersion(t, a, false)
		if got, err := a.disk.Document(dir + "list"); err != nil || string(got.Body) != "v1.1.0\n" || got.ETag+got.LastModified != "" || got.Source != "up" {
			t.Errorf("the list is %+v, %v", got, err)
		}
	})
}

func TestPurgeRemovesTheProvisionalCopyOfOnlyItsVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		names := []string{dir + "provisional~v1.0.0.info", dir + "provisional~v1.1.0.info"}
		a := newCluster(t, "a").start("a", newDisk(t, slices.Clone(names)...))
		for _, name := range names {
			if err := a.disk.PutDocument(name, store.Document{Body: []byte("{}")}); err != nil {
				t.Fatal(err)
			}
		}
		purgeVersion(t, a, false)
		if got := a.disk.stored(); !slices.Equal(got, names[1:]) {
			t.Errorf("the disk has %q, want %q", got, names[1:])
		}
	})
}

func TestInvalidTombstonesAndInvalidPurgeRequestsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		a := w.start("a", newDisk(t))
		send := func(all ...*ringmodv1.Tombstone) error {
			conn, err := w.From("b").Conn("a")
			if err != nil {
				t.Fatal(err)
			}
			stream, err := ringmodv1.NewPeerServiceClient(conn).Tombstones(t.Context(), &ringmodv1.TombstonesRequest{Tombstones: all})
			if err != nil {
				return err
			}
			_, err = stream.Recv()
			return err
		}
		for _, bad := range []*ringmodv1.Tombstone{
			{}, {Name: "a.b/c/@latest"}, {Name: "a.b/c/@latest", Epoch: 1 << 63}, {Name: "/", Prefix: true, Epoch: 1}, {Name: "sumdb/", Prefix: true, Epoch: 1},
		} {
			if err := send(bad); status.Code(err) != codes.InvalidArgument {
				t.Errorf("%v: %v, want InvalidArgument", bad, err)
			}
		}
		if err := send(make([]*ringmodv1.Tombstone, 1025)...); status.Code(err) != codes.InvalidArgument {
			t.Errorf("too many: %v", err)
		}
		if err := send(&ringmodv1.Tombstone{Name: "a.b/c/@latest", Epoch: 1}); err != nil || a.set.Len() != 1 {
			t.Errorf("valid tombstone: %v, set has %d", err, a.set.Len())
		}
		for _, all := range [][]purge.Name{{{}}, {{Name: "sumdb/x/latest"}}, {{Name: "x", Prefix: true}}} {
			if _, err := a.Purge(t.Context(), all, false, "", false); cacheapi.ReasonOf(err) != cacheapi.Malformed {
				t.Errorf("Purge(%v): %v", all, err)
			}
		}
		if _, err := a.Purge(t.Context(), []purge.Name{{Name: "a.b/", Prefix: true}}, false, "", false); err != nil {
			t.Fatal(err)
		}
		_, err := a.Purge(t.Context(), names(t, "a.b/c", "v1.0.0"), true, "", false)
		if err == nil || !strings.Contains(err.Error(), `"a.b/"`) {
			t.Errorf("lifting a version under a purged prefix: %v", err)
		}
	})
}

func TestSyncTransfersSeveralPagesOfTombstones(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		a := w.start("a", newDisk(t))
		for i := range 700 {
			m := module.Version{Path: "example.com/m" + strings.Repeat("x", i%50) + string(rune('a'+i/50)), Version: "v1.0.0"}
			if _, err := a.set.Write(names(t, m.Path, m.Version)[:1], false, ""); err != nil {
				t.Fatal(err)
			}
		}
		b := w.start("b", newDisk(t))
		time.Sleep(2 * time.Second)
		if b.set.Len() != 700 || a.set.Digest() != b.set.Digest() {
			t.Errorf("b has %d of 700 tombstones", b.set.Len())
		}
	})
}
