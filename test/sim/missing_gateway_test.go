package sim

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// pastRetention is enough for the nodes to drop the record of a gateway's run.
const pastRetention = 2*presence.GatewayForgetAfter + 2*time.Minute

// wantMissing checks which gateways every node reports in its status, and as unconfirmed in a purge.
func (w *statusWorld) wantMissing(gateways ...string) {
	w.t.Helper()
	for _, n := range w.members(ring.Node) {
		r, err := w.checkedStatus(n)
		w.must(err)
		if got := presence.MissingGateways(r); !slices.Equal(got, gateways) {
			w.t.Fatalf("%s reports %q as missing, want %q", n.id, got, gateways)
		}
		w.wantUnconfirmed(n, 0, nil, gateways)
	}
}

func TestPurgeIsUnconfirmedByACutOffGatewayUntilItReturns(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2, 2)
		nodes, g1 := w.members(ring.Node), w.machines["g1"]
		w.wantResponse(g1, 0, http.StatusOK)
		w.addCut(cut{from: []*machine{g1}, to: nodes, both: true, kind: membertest.All})
		for range pastRetention / (20 * time.Second) {
			time.Sleep(17 * time.Second) // a purge waits for 3 s at most
			w.wantUnconfirmed(w.anyOf(nodes), 0, nil, []string{"g1"})
		}
		time.Sleep(presence.GatewayForgetAfter)
		w.wantResponse(g1, 0, http.StatusOK)
		w.wantMissing("g1")

		w.stopAndWait(nodes...)
		w.wipe(nodes[0])
		for _, n := range nodes {
			w.restart(n)
		}
		w.run(w.addMember("r1", ring.Gateway)) // too late to count as a replacement
		time.Sleep(detectionTime)
		w.wantMissing("g1")

		w.heal()
		w.awaitOK()
		w.wantMissing()
		w.wantResponse(g1, 0, http.StatusGone)

		w.addCut(cut{from: []*machine{g1}, to: nodes, both: true, kind: membertest.All})
		time.Sleep(pastRetention)
		w.wantMissing("g1")
	})
}

func TestReplacedGatewayIsUnconfirmedUntilItIsForgotten(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, pastRetention} {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.startCluster(2)
			n1, n2, g1 := w.machines["n1"], w.machines["n2"], w.machines["g1"]
			w.addCut(cut{from: []*machine{g1}, to: w.members(ring.Node), both: true, kind: membertest.All})
			g1.gone = true
			time.Sleep(detectionTime)
			w.run(w.addMember("r1", ring.Gateway))
			time.Sleep(time.Minute + delay)
			w.wantCodes("n1")
			w.wantUnconfirmed(n1, 0, nil, []string{"g1"})
			w.wantResponse(g1, 0, http.StatusOK)

			w.stopAndWait(n1, n2)
			w.repair()
			w.wantUnconfirmed(n2, 0, nil, []string{"g1"})

			w.must(w.forgetMember(n2, g1.id))
			w.wantUnconfirmed(n1, 0, nil, nil)
			time.Sleep(pastRetention)
			w.wantMissing()
		})
	}
}

func TestCutOffGatewayIsMissingAlthoughANodeWasDownToo(t *testing.T) {
	t.Parallel()
	for _, returns := range []bool{true, false} {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.startCluster(3)
			n1, n3, g1 := w.machines["n1"], w.machines["n3"], w.machines["g1"]
			w.addCut(cut{from: []*machine{g1}, to: w.members(ring.Node), both: true, kind: membertest.All})
			w.crash(n3)
			time.Sleep(2 * pastRetention)
			if returns {
				w.restart(n3)
			} else {
				w.must(w.forgetMember(n1, n3.id))
			}
			time.Sleep(time.Minute)
			w.wantUnconfirmed(n1, 0, nil, []string{"g1"})
		})
	}
}

func TestDrainedNodeThatRejoinsDoesNotReportAStoppedGatewayAsMissing(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(3)
		n3, g1 := w.machines["n3"], w.machines["g1"]
		stream, err := w.admin(w.machines["n1"]).Drain(w.t.Context(), &ringmodv1.DrainRequest{NodeId: n3.id})
		w.must(err)
		w.must(work.Receive(stream.Recv, func(*ringmodv1.DrainResponse) error { return nil }))
		time.Sleep(time.Minute)
		w.kill(n3)
		g1.gone = true
		w.stopAndWait(g1)
		time.Sleep(pastRetention)
		w.restart(n3)
		time.Sleep(time.Minute)
		w.wantMissing()
	})
}

func TestPurgeOutlastsAMonthOfDowntimeAndARestore(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2)
		n1, g1 := w.machines["n1"], w.machines["g1"]
		w.purgeAt("n1", 0, false)
		parts := w.backup(n1)
		w.stopAndWait(w.everyone()...)
		time.Sleep(31 * 24 * time.Hour)
		w.repair()
		w.wantResponse(g1, 0, http.StatusGone)

		w.stopAndWait(w.everyone()...)
		for _, m := range w.everyone() {
			w.wipe(m)
		}
		w.repair()
		w.restoreTwice(n1, parts)
		time.Sleep(detectionTime)
		w.wantResponse(g1, 0, http.StatusGone)
		w.purgeAt("n2", 0, true)
		w.wantResponse(g1, 0, http.StatusOK)
	})
}

func TestFailedGatewayIsMissingUntilItRestartsOrIsForgotten(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2, 2)
		n1, n2, g1, g2 := w.machines["n1"], w.machines["n2"], w.machines["g1"], w.machines["g2"]
		w.crash(g1)
		w.kill(g2)
		g1.gone, g2.gone = true, true
		time.Sleep(pastRetention)
		w.wantMissing("g1", "g2")

		w.stopAndWait(n2) // it returns with the outdated records
		w.restart(g1)
		time.Sleep(detectionTime)
		w.stopAndWait(g1)
		g1.gone = true
		w.must(w.forgetMember(n1, g2.id))
		time.Sleep(pastRetention)
		w.restart(n2)
		time.Sleep(detectionTime)
		w.wantMissing()
	})
}

func TestGatewayThatStoppedOrRestartedOrWasForgottenIsNeverMissing(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2, 2, 2)
		g1, g2, g3 := w.machines["g1"], w.machines["g2"], w.machines["g3"]
		g1.gone, g3.gone = true, true
		w.stopAndWait(g1)
		w.kill(g2)
		w.kill(g3)
		time.Sleep(presence.GatewayForgetAfter - time.Minute)
		w.restart(g2)
		time.Sleep(50 * time.Second) // too late for the other nodes to learn of the command before the timeout
		w.must(w.forgetMember(w.machines["n5"], g3.id))
		for range 2 {
			time.Sleep(presence.GatewayForgetAfter)
			w.wantMissing()
		}
	})
}

func TestNodeThatMissedTheStopOfAGatewayDoesNotReportItAsMissing(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*statusWorld, *machine){
		"crashed": (*statusWorld).crash,
		"frozen":  (*statusWorld).freeze,
		"cut off": func(w *statusWorld, n *machine) {
			others := slices.DeleteFunc(w.everyone(), func(m *machine) bool { return m == n })
			w.addCut(cut{from: []*machine{n}, to: others, both: true, kind: membertest.All})
		},
		"cut off with its region": func(w *statusWorld, n *machine) {
			region := append(w.nodes(n.region), w.machines["g2"])
			w.addCut(cut{from: region, to: append(w.nodes("r1"), w.machines["g1"]), both: true, kind: membertest.All})
		},
	} {
		for _, length := range []time.Duration{removalTime, 2 * pastRetention} {
			t.Run(name+" for "+length.String(), func(t *testing.T) {
				t.Parallel()
				runStatusWorld(t, 1, func(w *statusWorld) {
					w.startCluster(2, 2)
					fault(w, w.machines["n3"])
					time.Sleep(time.Minute)
					w.machines["g1"].gone = true
					w.stop(w.machines["g1"])
					time.Sleep(length)
					w.heal()
					w.repair()
					time.Sleep(time.Minute)
					w.wantMissing()
				})
			})
		}
	}
}
