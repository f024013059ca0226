package recordlog

import (
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestHashOfAModFileSurvivesABackupAndDatesNothing(t *testing.T) {
	t.Parallel()
	mod := target.MustParse(privatePath + "/@v/v1.0.0.mod")
	backup := &ringmodv1.AgeEvidence{}
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a")
		c.store(a, mod, "mod", h1Of("mod"))
		c.pass(time.Minute)
		if _, err := a.Backup(t.Context(), nil, func(e *ringmodv1.AgeEvidence) error { proto.Merge(backup, e); return nil }); err != nil {
			t.Fatal(err)
		}
	})
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a")
		if err := a.Restore(t.Context(), backup); err != nil {
			t.Fatal(err)
		}
		a.stop()
		for _, id := range []string{"a", "new"} {
			if got, err := c.start(id).Hashes(t.Context(), mod); err != nil || !slices.Equal(got, []string{h1Of("mod")}) {
				t.Errorf("node %s has %v, %v", id, got, err)
			}
		}
		if rows, err := c.nodes["a"].Zips([]module.Version{mod.Module()}); err != nil || len(rows[0]) > 0 {
			t.Errorf("the zip has sightings %v, %v", rows, err)
		}
	})
}

func (c *cluster) wantHashes(n *testNode, t target.Target, contents ...string) {
	c.t.Helper()
	if got, err := n.Hashes(c.t.Context(), t); err != nil || !slices.Equal(got, sliceutil.Map(contents, h1Of)) {
		c.t.Errorf("node %s has %v, %v for %s; want the hashes of %q", n.cfg.Peers.Self, got, err, t, contents)
	}
}

func TestPurgedContentStaysRefusedWithoutItsTombstone(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"v1.0.0.zip", "v1.0.0.mod"} {
		inCluster(t, func(t *testing.T, c *cluster) {
			t.Helper()
			a, file := c.start("a"), target.MustParse(privatePath+"/@v/"+name)
			record := func(data string) {
				c.pass(time.Minute)
				a.Record(file, h1Of(data))
				c.pass(time.Minute)
				c.wantHashes(a, file, data)
			}
			record("leaked")
			if _, err := a.cfg.Purges.Write([]purge.Name{{Name: privatePath + "/@v/", Prefix: true}}, true, ""); err != nil {
				t.Fatal(err)
			}
			c.wantHashes(a, file)
			record("corrected")
			a.stop()
			a = c.start("a") // without tombstones
			c.wantHashes(a, file, "corrected")
			c.importSightings(a, numbered(1, 2*checkpointLines)) // moves the records to the table
			c.wantHashes(a, file, "corrected")
		})
	}
}

func TestImportGivesNoVersionAFurtherContent(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, past := c.start("a"), InstantOf(time.Now().Add(-time.Hour))
		c.pass(time.Minute)
		stored, unknown := target.MustParse(privatePath+"/@v/v1.0.0.zip"), target.MustParse(privatePath+"/@v/v1.1.0.zip")
		c.store(a, stored, "zip", h1Of("packed"))
		c.importSightings(a, evidence{sightings: []Sighting{
			{content.ZipKey(stored.Module()), h1Of("purged"), past},
			{content.ZipKey(stored.Module()), h1Of("packed"), past},
			{content.Key{Module: stored.Module(), Kind: target.Zip, Epoch: 7}, h1Of("purged"), past},
			{content.ZipKey(unknown.Module()), h1Of("purged"), past},
			{content.ZipKey(unknown.Module()), h1Of("packed"), past},
		}})
		c.wantHashes(a, stored, "packed")
		c.wantHashes(a, unknown)
	})
}

func FuzzValidSightingSurvivesTheFile(f *testing.F) {
	for _, version := range []string{"v1.0.0", "v1.0.0/go.mod", "v1.0.0/7", "v1.0.0/go.mod/7", "v1.0.0/ 7", "v1.0.0/\n/go.mod"} {
		f.Add(version)
	}
	f.Fuzz(func(t *testing.T, version string) {
		want := []Sighting{{content.DecodeKey(privatePath, version), h1Of(""), 1}}
		if got, _, _ := decode(encode(evidence{sightings: want}, false)); want[0].check() == nil && !slices.Equal(got.sightings, want) {
			t.Errorf("got %v", got)
		}
	})
}

func TestPurgeOfOneFileKeepsTheRecordsOfOthers(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a")
		files := sliceutil.Map([]string{"v1.0.10.zip", "v1.0.10.mod", "v1.0.1.zip"}, func(name string) target.Target { return target.MustParse(privatePath + "/@v/" + name) })
		for _, file := range files {
			a.Record(file, h1Of("first"))
		}
		c.pass(time.Minute)
		if _, err := a.cfg.Purges.Write([]purge.Name{{Name: files[0].String()}}, true, ""); err != nil {
			t.Fatal(err)
		}
		c.pass(time.Minute)
		a.Record(files[0], h1Of("second"))
		c.pass(time.Minute)
		for i, want := range []string{"second", "first", "first"} {
			c.wantHashes(a, files[i], want)
		}
	})
}
