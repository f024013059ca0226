package sim

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// wantLoss waits for replication, and checks whether every node reports partitions without a replica.
func (w *statusWorld) wantLoss(when string, want bool) {
	w.t.Helper()
	w.repair()
	time.Sleep(detectionTime)
	for _, m := range w.members(ring.Node) {
		r, err := w.checkedStatus(m)
		if got := slices.ContainsFunc(r.GetHealth().GetReasons(), func(r *ringmodv1.HealthReason) bool { return r.GetCode() == "copies-lost" }); err != nil || got != want {
			w.t.Fatalf("%s, %s reports %v, %v with %v", when, m.id, r.GetHealth(), err, health.Placements(r))
		}
	}
}

func TestLossOfAllReplicasIsReportedAcrossRestartsUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	for _, regions := range [][]int{{3}, {2, 2}} {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.addRegions(regions...)
			w.wantLoss("at first", false)
			empty := func(ids ...string) {
				for _, id := range ids {
					w.kill(w.machines[id])
					w.wipe(w.machines[id])
				}
			}
			crashAll := func() {
				for _, m := range w.members(ring.Node) {
					w.crash(m)
				}
			}
			for _, id := range []string{"n1", "n2"} {
				empty(id)
				w.wantLoss("with one disk replaced at a time", false)
			}
			empty("n1", "n2")
			w.wantLoss("with both replaced", true)
			crashAll()
			w.wantLoss("after a restart", true)
			_, err := ringmodv1.NewPlacementServiceClient(w.conn(w.machines["n1"])).AcceptLostCopies(w.t.Context(), &ringmodv1.AcceptLostCopiesRequest{})
			w.must(err)
			crashAll()
			w.wantLoss("after the acceptance", false)
		})
	}
}

func TestLossOfNewNodesIsReportedAlthoughReplicationWasNeverCompleteWithThem(t *testing.T) {
	t.Parallel()
	for _, lost := range []int{1, 2} {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.addRegions(3)
			w.wantLoss("at first", false)
			w.stopAndWait(w.machines["n3"]) // keeps replication incomplete
			added := []*machine{w.addMember("r1", ring.Node), w.addMember("r1", ring.Node)}
			for _, m := range added {
				w.restart(m)
			}
			time.Sleep(repairTime)
			for _, m := range w.members(ring.Node) {
				if m.running != nil {
					w.crash(m)
				}
			}
			for _, m := range added[:lost] {
				w.wipe(m)
			}
			w.wantLoss(fmt.Sprint("with ", lost, " of the new disks replaced"), lost == 2)
		})
	}
}

func TestForgottenRegionIsALossUntilItReturns(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.addRegions(2, 2)
		w.wantLoss("at first", false)
		region := []*machine{w.machines["g2"], w.machines["n3"], w.machines["n4"]}
		for _, m := range region {
			w.stop(m)
			m.gone = true
		}
		time.Sleep(detectionTime)
		w.forget(region[1])
		w.forget(region[2])
		w.wantLoss("without the region", true)
		for _, m := range region {
			m.gone = false
		}
		w.wantLoss("after its return", false)
	})
}

func TestOnlyAnEdgeWhoseCacheMayReturnIsStillExpected(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		ephemeral, wiped bool
		want             int
	}{
		"same cache":      {want: 1},
		"another cache":   {wiped: true, want: 2},
		"ephemeral cache": {ephemeral: true, wiped: true, want: 1},
	} {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.options = func(m *machine, o *config.Options) {
				if !m.isNode() {
					o.DiskCache, o.DiskCacheEphemeral = "64MiB", row.ephemeral
					if m.boots.Load() > 1 {
						o.NodeID = "renamed"
					}
				}
			}
			w.startCluster(2)
			time.Sleep(detectionTime)
			g := w.machines["g1"]
			w.stop(g)
			time.Sleep(detectionTime)
			if row.wiped {
				w.wipe(g)
			}
			w.move(g)
			w.restart(g)
			time.Sleep(detectionTime)
			r, err := w.admin(w.machines["n1"]).Status(w.t.Context(), &ringmodv1.StatusRequest{})
			if got := presence.GatewaysWithCopies(r); err != nil || len(got) != row.want {
				w.t.Errorf("%s: got %v, %v, want %d edges", name, got, err, row.want)
			}
		})
	}
}

func TestLossOfAnIndexIsNoLossOfCopies(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.addRegions(1, 1)
		w.wantLoss("at first", false)
		n1 := w.machines["n1"]
		w.wantResponse(w.machines["g1"], 0, http.StatusOK)
		w.stop(n1)
		time.Sleep(detectionTime)
		w.must(os.Remove(filepath.Join(n1.disk.dir, "index.db")))
		w.wantLoss("with a new index", false)
	})
}

func TestImportingNodeRefillsReplicasThatWereEmptiedQuickly(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(3)
		nodes := w.members(ring.Node)
		var zips []string
		for i := range 12 {
			m := module.Version{Path: offlinePath(0), Version: fmt.Sprint("v1.2.", i)}
			w.importVariant(w.t.Context(), w.admin(nodes[0]), m, 0, []target.Kind{target.Mod, target.Zip})
			zips = append(zips, m.Path+"/@v/"+m.Version+".zip")
		}
		time.Sleep(detectionTime)
		for _, m := range nodes[1:] {
			w.kill(m)
			w.wipe(m)
		}
		for _, m := range nodes[1:] {
			w.restart(m)
		}
		time.Sleep(detectionTime)
		for _, zip := range zips {
			copies := sliceutil.Count(nodes, func(m *machine) bool {
				_, err := m.running.handle.Stat(zip)
				return err == nil
			})
			if copies < 2 {
				w.t.Errorf("%s has %d copies", zip, copies)
			}
		}
	})
}
