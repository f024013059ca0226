package sim

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// removalTime is enough for a failure to be detected, and for the node to be removed automatically.
const removalTime = 13 * time.Minute

// wantMember checks whether the running nodes still count m as a member.
func (w *statusWorld) wantMember(m *machine, want bool) {
	w.t.Helper()
	for _, n := range w.members(ring.Node) {
		if n.running != nil && !n.frozen {
			if _, got := n.running.Membership.Member(m.id); got != want {
				w.t.Errorf("%s counts %s as a member: %t, want %t", n.id, m.id, got, want)
			}
		}
	}
}

// wantUnconfirmed purges a module's file, and checks which members do not confirm it.
func (w *statusWorld) wantUnconfirmed(at *machine, mod int, nodes, gateways []string) {
	w.t.Helper()
	r := w.purgeAt(at.id, mod, false)
	if !slices.Equal(r.GetUnconfirmed(), nodes) || !slices.Equal(r.GetUnconfirmedGateways(), gateways) {
		w.t.Fatalf("unconfirmed at %s: nodes %q and gateways %q, want %q and %q", at.id, r.GetUnconfirmed(), r.GetUnconfirmedGateways(), nodes, gateways)
	}
}

// wantFiles checks the status of the files that start has imported.
func (w offlineWorld) wantFiles(statuses ...int) {
	w.t.Helper()
	for i := range offlineModules {
		for _, v := range offlineVersions {
			w.want(offlinePath(i)+"/@v/"+v+".zip", statuses...)
			w.want(offlinePath(i)+"/nested/@v/"+v+".mod", statuses...)
		}
	}
}

func TestSeedsKeepAnOfflineNodeThatMayHaveTheOnlyCopy(t *testing.T) {
	t.Parallel()
	eachSeed(t, 5, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(s *statusWorld) {
			w := offlineWorld{statusWorld: s}
			w.start([][]int{{4}, {4, 2}}[seed%2]...)
			nodes := w.nodes("r1")
			w.rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
			lost, partner := nodes[0], nodes[1]
			switch seed % 5 {
			case 0: // both replicas stay down
				w.kill(lost)
				w.kill(partner)
			case 1: // the other replica loses its disk
				w.kill(lost)
				w.kill(partner)
				w.wipe(partner)
				w.restart(partner)
			case 2: // it does so during a power failure, which no running node observes
				for _, n := range w.members(ring.Node) {
					w.crash(n)
				}
				w.wipe(partner)
				for _, n := range slices.DeleteFunc(w.members(ring.Node), func(n *machine) bool { return n == lost }) {
					w.restart(n)
				}
			case 3: // it may have missed files
				w.freeze(partner)
				time.Sleep(2 * time.Minute)
				w.kill(lost)
				w.thaw(partner)
			default: // an operator removes it
				w.kill(lost)
				w.kill(partner)
				w.must(nodes[2].running.Membership.Forget(w.t.Context(), partner.id, true))
			}
			time.Sleep(removalTime)
			w.wantMember(lost, true)
			w.observe(time.Second)
			w.wantFiles(http.StatusOK, http.StatusServiceUnavailable)
			w.repair()
			w.wantFiles(http.StatusOK)
		})
	})
}

func TestOfflineNodeIsKeptIfItFailsBeforeAnImportIsReplicated(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.pullRate = 64 << 10
		w.start(3)
		lost := w.members(ring.Node)[0]
		for i := range 20 {
			m := module.Version{Path: offlinePath(0), Version: fmt.Sprint("v1.2.", i)}
			files := map[target.Kind][]byte{target.Mod: fmt.Appendf(nil, "module %s\n// %0500000d\n", m.Path, 0)}
			if importFiles(w.t.Context(), w.admin(lost), m, files, []target.Kind{target.Mod}) != 1 {
				w.t.Fatalf("%s was not imported", m)
			}
		}
		w.kill(lost)
		time.Sleep(removalTime)
		w.wantMember(lost, true)
		for i := range 20 {
			w.want(fmt.Sprintf("%s/@v/v1.2.%d.mod", offlinePath(0), i), http.StatusOK, http.StatusServiceUnavailable)
		}
	})
}

func TestOfflineImportSurvivesTheImmediateLossOfItsNode(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(3)
		lost, m := w.members(ring.Node)[0], module.Version{Path: offlinePath(0), Version: "v1.2.0"}
		if w.importVariant(w.t.Context(), w.admin(lost), m, 0, []target.Kind{target.Mod, target.Zip}) != 2 {
			w.t.Fatalf("%s was not imported", m)
		}
		w.kill(lost)
		w.want(m.Path+"/@v/v1.2.0.zip", http.StatusOK)
	})
}

func TestOfflineClusterKeepsUnusedModulesWhileItLosesOneNodeAtATime(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(4)
		nodes := w.members(ring.Node)
		for _, n := range nodes {
			for _, name := range n.running.handle.names() {
				w.must(n.running.handle.Backdate(name, time.Now().AddDate(0, -1, 0)))
			}
		}
		for _, lost := range nodes[1:] {
			w.kill(lost)
			time.Sleep(removalTime)
			w.wantMember(lost, false)
		}
		w.wantFiles(http.StatusOK)
	})
}

func TestOnlyAnOperatorRemovesTheLastNodeWithAPrivatePattern(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.options = func(m *machine, o *config.Options) {
			if m.id == "n1" || m.id == "n2" {
				o.Private = modulePath(0)
			}
		}
		w.startCluster(4)
		nodes, gateway := w.members(ring.Node), w.members(ring.Gateway)[0]
		w.kill(nodes[1])
		time.Sleep(removalTime)
		w.wantMember(nodes[1], false)

		w.kill(nodes[0])
		w.kill(nodes[2])
		w.restart(nodes[2]) // it remembers the pattern, but not which node has it
		time.Sleep(removalTime)
		w.wantMember(nodes[0], true)
		w.wantResponse(gateway, 0, http.StatusServiceUnavailable)

		w.must(nodes[2].running.Membership.Forget(w.t.Context(), nodes[0].id, true))
		time.Sleep(time.Minute)
		w.wantResponse(gateway, 0, http.StatusOK)
	})
}

func TestGossipingGatewayDoesNotRemoveTheLastNodeWithAPrivatePattern(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.configure = func(p *process, o *config.Options, _ *daemon.Machine) {
			if p.m.id == "n1" {
				o.Private = modulePath(0)
			}
		}
		(&scenario{World: w.World}).addMembers("r1", 3, 1)
		time.Sleep(time.Minute)
		w.kill(w.machines["n1"])
		time.Sleep(removalTime)
		w.wantMember(w.machines["n1"], true)
	})
}

func TestPurgeIsUnconfirmedByARemovedNodeUntilItReturnsOrIsForgotten(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2, 2)
		n1, n2, n3, n4 := w.machines["n1"], w.machines["n2"], w.machines["n3"], w.machines["n4"]
		g1, g2 := w.machines["g1"], w.machines["g2"]
		w.wantResponse(g2, 0, http.StatusOK)
		w.addCut(cut{from: []*machine{n4, g2}, to: []*machine{n1, n2, n3, g1}, both: true, kind: membertest.All})
		time.Sleep(removalTime)
		if _, isMember := n1.running.Membership.Member(n4.id); isMember {
			t.Fatal("n4 was not removed")
		}
		w.purgeAt("n1", 0, false)
		time.Sleep(purgePropagation)
		w.wantResponse(g1, 0, http.StatusGone)
		w.wantResponse(g2, 0, http.StatusOK)
		w.wantUnconfirmed(n1, 0, []string{"n4"}, []string{"g2"})

		w.heal()
		w.awaitOK()
		w.wantUnconfirmed(n1, 0, nil, nil)
		w.wantResponse(g2, 0, http.StatusGone)

		w.crash(n4)
		time.Sleep(removalTime)
		w.crash(n3)
		w.wantUnconfirmed(n1, 1, []string{"n3", "n4"}, nil)
		w.restart(n3)
		time.Sleep(time.Minute)
		w.must(w.forgetMember(n2, n4.id))
		w.wantUnconfirmed(n1, 1, nil, nil)
	})
}
