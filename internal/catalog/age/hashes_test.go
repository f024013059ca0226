package age

import (
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestHashOfAModFileSurvivesABackupAndDatesNothing(t *testing.T) {
	t.Parallel()
	mod := target.MustParse(privatePath + "/@v/v1.0.0.mod")
	backup := &ringmodv1.AgeEvidence{}
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a", 0)
		c.store(a, mod, "mod", h1Of("mod"))
		c.pass(time.Minute)
		if _, err := a.Backup(t.Context(), nil, func(e *ringmodv1.AgeEvidence) error { proto.Merge(backup, e); return nil }); err != nil {
			t.Fatal(err)
		}
	})
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a", 0)
		if err := a.Restore(t.Context(), backup); err != nil {
			t.Fatal(err)
		}
		a.stop()
		for _, id := range []string{"a", "new"} {
			if got, err := c.start(id, 0).Hashes(t.Context(), mod); err != nil || !slices.Equal(got, []string{h1Of("mod")}) {
				t.Errorf("node %s has %v, %v", id, got, err)
			}
		}
		c.wantSince("a", privatePath, "v1.0.0", time.Time{})
	})
}

func FuzzValidSightingSurvivesTheFile(f *testing.F) {
	for _, version := range []string{"v1.0.0", "v1.0.0/go.mod", "v1.0.0/7", "v1.0.0/go.mod/7", "v1.0.0/ 7", "v1.0.0/\n/go.mod"} {
		f.Add(version)
	}
	f.Fuzz(func(t *testing.T, version string) {
		want := []sighting{{content{module.Version{Path: privatePath, Version: version}, h1Of("")}, 1}}
		if got, _, _ := decode(encode(evidence{sightings: want}, false)); want[0].check() == nil && !slices.Equal(got.sightings, want) {
			t.Errorf("got %v", got)
		}
	})
}
