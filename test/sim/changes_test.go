package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// changesAt returns a node's changes as "KIND SUBJECT", and whether it knows them to be incomplete.
func (w *settingsWorld) changesAt(at *machine, local bool, kinds ...string) (list string, partial bool) {
	w.t.Helper()
	r, err := ringmodv1.NewChangeServiceClient(w.conn(at)).ListChanges(w.t.Context(), &ringmodv1.ListChangesRequest{Local: local, Kinds: kinds})
	w.must(err)
	names := sliceutil.Map(r.GetChanges(), func(c *ringmodv1.Change) string { return c.GetKind() + " " + c.GetSubject() })
	slices.Sort(names)
	return strings.Join(names, ", "), r.GetCoverage().GetPartial()
}

func (w *settingsWorld) wantChanges(want string, kinds ...string) {
	w.t.Helper()
	for _, m := range w.members(ring.Node) {
		if got, _ := w.changesAt(m, true, kinds...); got != want {
			w.t.Fatalf("%s has %q, want %q", m.id, got, want)
		}
	}
}

// purgeBriefly leaves a purge that only the list of changes remembers.
func (w *settingsWorld) purgeBriefly(at *machine, path string) {
	for _, lift := range []bool{false, true} {
		subject := &ringmodv1.PurgeRequest_Module{Module: &ringmodv1.ModuleVersion{Path: path}}
		_, err := ringmodv1.NewAdminServiceClient(w.conn(at)).Purge(w.t.Context(), &ringmodv1.PurgeRequest{Subject: subject, Lift: lift})
		w.must(err)
	}
}

func TestSeedsKeepEveryAcknowledgedChange(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runSettingsWorld(t, seed, func(w *settingsWorld) {
			const want = "lift a.test, lift b.test, purge a.test, purge b.test"
			w.isolate(append(w.nodes("r1"), w.machines["g1"])...)
			near, far := w.anyOf(w.nodes("r1")), w.anyOf(w.nodes("r2"))
			w.purgeBriefly(near, "a.test")
			w.purgeBriefly(far, "b.test")
			w.kill(far)
			w.wipe(far)
			if _, partial := w.changesAt(near, false); !partial {
				w.t.Error("one side of a partition claims to have all changes")
			}
			w.reconnect()
			w.wantChanges(want, "purge", "lift")

			before, partial := w.changesAt(near, false)
			if partial {
				w.t.Error("the list of a healthy cluster is partial")
			}
			for _, m := range w.nodes("") {
				w.crash(m)
			}
			w.reconnect()
			w.wantChanges(before)

			parts := w.backup(near)
			for _, m := range w.nodes("") {
				w.kill(m)
				w.wipe(m)
			}
			w.reconnect()
			w.restoreTwice(far, parts)
			w.wantChanges(want+", restore cluster "+parts[0].GetHeader().GetCluster(), "purge", "lift", "restore")
			w.settle()
		})
	})
}

func TestJoinsAndAutomaticRemovalsAreListedOnce(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		w.wantChanges("join n1, join n2, join n3, join n4", "join")
		added := w.addMember("r1", ring.Node)
		w.repair()
		w.kill(added)
		time.Sleep(15 * time.Minute)
		w.reconnect()
		w.wantChanges("forget n5, join n1, join n2, join n3, join n4, join n5, join n5", "join", "drain", "forget")
		w.kill(added)
		w.wipe(added)
		w.reconnect()
		w.wantChanges("join n1, join n2, join n3, join n4, join n5, join n5, join n5", "join")
	})
}
