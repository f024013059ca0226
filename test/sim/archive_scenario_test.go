package sim

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
)

// A slow read from the archive is still in progress when its version is purged and the purge is
// lifted. Before the purge, the test publishes another version of the module, which makes the
// second download start its own fill instead of joining the first.
func TestSlowArchiveReadDoesNotRestorePurgedContentAfterALift(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := publishedFamily.version(0, 0)
		gomod := filesOf(m)[1]
		p := &archivePlan{archived: []module.Version{m}, plan: &plan{replicas: 1, rate: 1, length: time.Nanosecond}}
		p.addMember(0, false, false)
		p.addMember(0, true, false)
		p.addMember(0, true, false)
		p.actions = []action{{do: func(*World) {
			w, node, gw := p.world, p.world.machines["n1"], p.world.machines["g1"]
			time.Sleep(10 * time.Second) // a node without peers waits a while at startup before it serves
			w.archive.inject(&archiveFault{kind: faultSlow, prefix: gomod.String(), delay: 8 * time.Second, calls: 2})
			w.users.Go(func() { w.download(gw, gomod) })
			time.Sleep(5500 * time.Millisecond) // by then the archive has read the file, but its response has not arrived
			w.publish(gw, publishedFamily.version(0, 1), 1)
			w.download(w.machines["g2"], gomod)
			w.liftPurge(node, w.purgeVersion(node, m))
		}}}
		if w, found := runArchivePlan(t, p); len(found) > 0 {
			t.Errorf("violations %q\n%s", found, strings.Join(w.events, "\n"))
		}
	})
}
