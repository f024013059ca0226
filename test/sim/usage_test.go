package sim

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	downloads "github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/ring"
)

// withDownloads runs f after every module's zip was downloaded through g1.
func withDownloads(t *testing.T, nodes int, f func(s *scenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{World: newWorld(t, 1, ring.DefaultSpec())}
		defer func() {
			for _, violation := range s.shutdown() {
				t.Error(violation)
			}
		}()
		s.setDelays(500*time.Microsecond, 40*time.Millisecond)
		s.addMembers("r1", nodes, 1)
		for mod := range zipSizes {
			s.origin.publish(mod)
			if r := s.get("g1", file(mod, 0, ".zip").String()); r.status != http.StatusOK {
				t.Fatalf("module %d: status %d", mod, r.status)
			}
		}
		f(s)
	})
}

// wantUsage checks that the running replicas of each downloaded zip have a record of the download.
// The argument is a prefix for failure messages.
func (s *scenario) wantUsage(when string) {
	s.t.Helper()
	for _, region := range s.regions() {
		for mod := range zipSizes {
			replicas := slices.DeleteFunc(s.replicas(region, file(mod, 0, ".zip").String()), func(id string) bool { return s.machines[id].running == nil })
			if len(replicas) == 0 {
				s.t.Errorf("%s: %s has no running replica", when, modulePath(mod))
			}
			for _, id := range replicas {
				records := downloads.NewStore(s.machines[id].running.handle.Tables())
				if uses, err := records.Module(modulePath(mod)); err != nil || len(uses) != 1 {
					s.t.Errorf("%s: %s has %v, %v for %s", when, id, uses, err, modulePath(mod))
				}
			}
		}
	}
}

func TestDownloadRecordsSurviveALostIndexAndReachNewRegions(t *testing.T) {
	t.Parallel()
	withDownloads(t, 3, func(s *scenario) {
		s.sleep(2 * time.Second)
		s.wantUsage("after the downloads")
		for _, m := range s.nodes("r1") {
			s.kill(m)
			s.sleep(time.Minute)
			s.wantUsage("without " + m.id)
			if err := os.Remove(filepath.Join(m.disk.dir, "index.db")); err != nil {
				s.t.Fatal(err)
			}
			s.restart(m)
			s.sleep(30 * time.Second)
			s.wantUsage("after " + m.id + " lost its index")
		}
		s.addMembers("r2", 1, 0)
		s.sleep(10 * time.Second)
		s.wantUsage("with a new region")
	})
}

func TestDownloadRecordsSurviveTheReplacementOfAllNodes(t *testing.T) {
	t.Parallel()
	withDownloads(t, 3, func(s *scenario) {
		for i, m := range s.nodes("r1") {
			s.run(s.add(fmt.Sprint("new", i), "r1", "", ring.Node))
			if _, err := s.converge(convergeTimeout); err != nil {
				s.t.Fatal(err)
			}
			if err := m.running.NodeRole.Life.Drain(s.t.Context(), 0); err != nil {
				s.t.Fatal(err)
			}
			s.sleep(time.Minute)
			if m.running != nil {
				s.t.Fatalf("%s has not left", m.id)
			}
			s.order = append(slices.DeleteFunc(s.order, func(id string) bool { return id == m.id }), m.id) // move the drained node to the end, because new nodes join through the first two
			s.wantUsage("after " + m.id + " left")
		}
	})
}

func TestGatewaySendsItsDownloadRecordsToTheNodesOnShutdown(t *testing.T) {
	t.Parallel()
	withDownloads(t, 2, func(s *scenario) {
		s.stop(s.machines["g1"])
		s.sleep(time.Minute)
		s.wantUsage("after the gateway stopped")
	})
}
