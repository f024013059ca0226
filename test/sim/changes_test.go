package sim

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/table/changes"
	"github.com/ringmod/ringmod/node/store"
)

func TestStateDerivedFromTheLogOfChangesMatchesTheStoreAfterFaults(t *testing.T) {
	t.Parallel()
	withDownloads(t, 3, func(s *scenario) {
		derived := map[string]map[string]bool{} // the names of each node's objects
		check := func(when string, wantRebuilds int) {
			s.sleep(time.Minute)
			rebuilds := 0
			for _, m := range s.nodes("r1") {
				disk, stored := m.running.handle, map[string]bool{}
				walkErr := disk.Walk(s.t.Context(), "", func(e store.Entry) bool { stored[e.Name] = true; return true })
				err := changes.Reader{DB: disk.Tables(), Name: "test"}.CatchUp(s.t.Context(), func(names []string) error {
					for _, name := range names {
						if delete(derived[m.id], name); stored[name] {
							derived[m.id][name] = true
						}
					}
					return nil
				}, func() error {
					derived[m.id] = maps.Clone(stored)
					rebuilds++
					return nil
				})
				if walkErr != nil || err != nil || !maps.Equal(derived[m.id], stored) {
					s.t.Errorf("%s: %s has %d objects, and %d by its log: %v, %v", when, m.id, len(stored), len(derived[m.id]), walkErr, err)
				}
			}
			if rebuilds != wantRebuilds {
				s.t.Errorf("%s: %d rebuilds, want %d", when, rebuilds, wantRebuilds)
			}
		}
		check("at first", 3)

		for mod := range zipSizes {
			if r := s.get("g1", file(mod, 0, ".mod").String()); r.status != http.StatusOK {
				s.t.Fatalf("module %d: status %d", mod, r.status)
			}
		}
		for _, m := range s.nodes("r1") {
			s.kill(m)
		}
		for _, m := range s.nodes("r1") {
			s.restart(m)
		}
		check("after a full restart", 0)

		m := s.nodes("r1")[0]
		s.kill(m)
		if err := os.Remove(filepath.Join(m.disk.dir, "index.db")); err != nil {
			s.t.Fatal(err)
		}
		s.restart(m)
		check("after the loss of an index", 1)
	})
}
