package sim

import (
	"testing"
	"time"

	downloads "github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/store"
)

func TestDrainedRegionHandsOverItsDataToTheRemainingRegion(t *testing.T) {
	t.Parallel()
	withDownloads(t, 2, func(s *scenario) {
		const list, versions = "example.com/imported/@v/list", "v1.0.0\n"
		retiring := s.nodes("r1")
		expired := store.Document{Body: []byte(versions), Fetched: time.Now().Add(-30 * 24 * time.Hour)}
		if err := retiring[0].running.handle.PutDocument(list, expired); err != nil {
			s.t.Fatal(err)
		}
		s.addMembers("r2", 3, 0)
		for _, m := range retiring {
			if err := m.running.NodeRole.Life.Drain(s.t.Context(), 0); err != nil {
				s.t.Fatal(err)
			}
		}
		s.sleep(20 * time.Second)
		for _, m := range retiring {
			if m.running != nil {
				s.t.Fatalf("%s has not left", m.id)
			}
		}
		for _, id := range s.replicas("r2", list) {
			if doc, err := s.machines[id].running.handle.Document(list); err != nil || string(doc.Body) != versions {
				s.t.Errorf("%s has the list %q, %v, want %q", id, doc.Body, err, versions)
			}
		}
		for mod := range zipSizes {
			zip := file(mod, 0, ".zip").String()
			replicas := s.replicas("r2", zip)
			if len(replicas) != 2 {
				s.t.Fatalf("%s has the replicas %v, want 2", zip, replicas)
			}
			for _, id := range replicas {
				disk := s.machines[id].running.handle
				if _, err := disk.Stat(zip); err != nil {
					s.t.Errorf("%s: %v", id, err)
				}
				records := downloads.NewStore(disk.Tables())
				if uses, err := records.Module(modulePath(mod)); err != nil || len(uses) != 1 {
					s.t.Errorf("%s has the records %v, %v for %s, want one", id, uses, err, modulePath(mod))
				}
			}
		}
	})
}
