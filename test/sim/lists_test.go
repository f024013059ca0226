package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
)

// buildOldVersions tags two versions of each module, and downloads only the zip of the older one.
func (w retainedWorld) buildOldVersions(modules int) {
	for mod := range modules {
		w.ledger.tag(publishedFamily.version(mod, 0), 0)
		w.ledger.tag(publishedFamily.version(mod, 1), 0)
		w.download(w.machines["r1-g"], filesOf(publishedFamily.version(mod, 0))[2])
	}
}

func (w retainedWorld) failUpstream() { w.ledger.record(func() { w.ledger.upstreamFaults.set(true) }) }

// restartAll kills all members, empties their disks if wipe is set, and starts them again.
func (w retainedWorld) restartAll(wipe bool) {
	for _, id := range w.order {
		if w.kill(w.machines[id]); wipe {
			w.wipe(w.machines[id])
		}
	}
	w.heal()
	w.settle()
}

func (w retainedWorld) wantLastResponses(when string) {
	w.wantEverywhere(when, "/@v/list", 0, 1)
	w.wantEverywhere(when, "/@v/"+versionOf(1)+".info", 1)
	w.wantEverywhere(when, "/@latest", 1)
}

func TestListOfABuiltModuleOutlastsAnOutageAndAFullRestart(t *testing.T) {
	t.Parallel()
	runRetained(t, false, func(w retainedWorld) {
		w.buildOldVersions(retainedModules)
		w.awaitBacklog()
		w.failUpstream()
		w.restartAll(false)
		w.wantLastResponses("after a restart")
	})
}

func TestListOfABuiltModuleIsRestoredFromTheArchive(t *testing.T) {
	t.Parallel()
	runRegions(t, func(*config.Options, *daemon.Machine) {}, func(w retainedWorld) {
		w.buildOldVersions(retainedModules)
		w.awaitBacklog()
		w.failUpstream()
		w.restartAll(true)
		w.wantEverywhere("after the loss of all disks", "/@v/list", 0, 1)
	})
}

func TestListIsNotMadeUpAndIsStoredOnceTheSourceIsBack(t *testing.T) {
	t.Parallel()
	runRetained(t, false, func(w retainedWorld) {
		w.buildOldVersions(1)
		w.failUpstream()
		path := publishedFamily.version(0, 0).Path
		want := func(file, want string) {
			if got, _ := w.resolve(w.machines["r2-g"], path+file); got != want {
				w.t.Errorf("%s is %q, want %q", file, got, want)
			}
		}
		w.sleep(15 * time.Second)
		want("/@v/list", "502")
		want("/@latest", "502")
		w.ledger.record(func() { w.ledger.upstreamFaults.set(false) })
		w.restartAll(false)
		w.failUpstream()
		want("/@v/list", versionOf(0)+" "+versionOf(1))
	})
}

func TestStoredListHidesNoNewTagAndTheNewestCopyServesAllRegions(t *testing.T) {
	t.Parallel()
	runRetained(t, false, func(w retainedWorld) {
		w.buildOldVersions(retainedModules)
		w.sleep(10 * time.Second)
		for mod := range retainedModules {
			m := publishedFamily.version(mod, 2)
			w.ledger.tag(m, 0)
			if got, _ := w.resolve(w.machines["r2-g"], m.Path+"/@v/list"); !strings.Contains(got, m.Version) {
				w.t.Errorf("the list %q lacks the new tag of %v", got, m)
			}
		}
		w.failUpstream()
		w.sleep(documentExpiry)
		w.wantEverywhere("in an outage", "/@v/list", 0, 1, 2)
	})
}
