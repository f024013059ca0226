package recordlog

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestOfflineNodesKnowTheRetractingVersionsAfterARestoreAndARestart(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, n *testNode) {
		t.Helper()
		got, err := n.Retracting(t.Context(), publicPath)
		if slices.Sort(got); err != nil || !slices.Equal(got, []string{"v1.1.0", "v1.3.0"}) {
			t.Errorf("node %s has %v, %v", n.cfg.Peers.Self, got, err)
		}
	}
	backup := &ringmodv1.AgeEvidence{}
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.offline, c.verified = true, true
		a, b := c.start("a"), c.start("b")
		store := func(version, goMod string) string {
			mod := target.MustParse(publicPath + "/@v/" + version + ".mod")
			c.store(a, mod, "module m\n"+goMod, h1Of(version))
			return mod.String()
		}
		store("v1.0.0", "") // before an upgrade
		store("v1.1.0", "retract v1.0.0\n")
		c.pass(time.Minute)
		for _, name := range []string{store("v1.2.0", ""), store("v1.3.0", "retract v1.2.0\n")} {
			entry, err := a.disk.Stat(name)
			if err != nil {
				t.Fatal(err)
			}
			a.Stored(entry)
		}
		c.pass(time.Second)
		a.stop()
		check(t, b)
		if _, err := b.Backup(t.Context(), nil, func(e *ringmodv1.AgeEvidence) error { proto.Merge(backup, e); return nil }); err != nil {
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
		check(t, c.start("a"))
		check(t, c.start("new"))
	})
}
