package sim

import (
	"net/http"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// The test checks the invariants S1 to S7 of the package documentation.
func TestSeedsSatisfyTheStatusInvariants(t *testing.T) {
	t.Parallel()
	eachSeed(t, 4, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			shapes := [][]int{{2}, {3}, {1, 1}, {2, 2}, {3, 2}}
			w.addRegions(shapes[w.rand.IntN(len(shapes))]...)
			if seed%3 == 1 {
				w.startWithoutOneNode()
			}
			w.repair()
			for _, gw := range w.gateways() {
				for mod := range zipSizes {
					w.wantResponse(gw, mod, http.StatusOK)
				}
			}
			time.Sleep(detectionTime)
			events := []func(){w.powerFailure, w.powerFailure, w.loseMember, w.scaleGateways, w.installRetiredKey, w.cloneNode, w.purgeDuringAFault, w.addPattern}
			for _, i := range w.rand.Perm(len(events))[:3] {
				events[i]()
				w.repair()
			}
		})
	})
}

// wantResponse requests the first .mod file of a module.
func (w *statusWorld) wantResponse(gw *machine, mod, status int) {
	w.t.Helper()
	if r := w.clients.get(gw, file(mod, 0, ".mod"), requestOptions{}); r.status != status {
		w.t.Fatalf("%s returned %d for %s (%v), want %d", gw.id, r.status, r.target, r.err, status)
	}
}

// startWithoutOneNode starts a new cluster while one of its seeds is absent, and checks invariant S7.
func (w *statusWorld) startWithoutOneNode() {
	nodes := w.members(ring.Node)
	absent := w.anyOf(nodes[1:]) // only the first seed starts a cluster alone
	w.logEvent("the cluster starts without %s", absent.id)
	for _, m := range w.everyone() {
		if m != absent {
			w.restart(m)
		}
	}
	w.observe(2 * time.Minute)
	for _, gw := range w.gateways() {
		w.wantResponse(gw, 0, http.StatusOK)
	}
	w.wantCompleteQueries(nodes[0], len(nodes) > 2)
}

// addPattern gives one member a private pattern for a while, and checks invariant S6.
func (w *statusWorld) addPattern() {
	odd := w.anyOf(w.everyone())
	w.logEvent("%s gets a private pattern", odd.id)
	w.options = func(m *machine, o *config.Options) {
		if m == odd {
			o.Private = secretHost
		}
	}
	w.stop(odd)
	w.repair()
	for _, gw := range w.members(ring.Gateway) {
		if gw == odd || odd.isNode() {
			w.requestSecret(gw)
		}
	}
	w.wantSecretKept(odd)
	w.options = nil
	w.stop(odd)
}

// powerFailure stops all members, and starts some. One of them may have lost its disk.
func (w *statusWorld) powerFailure() {
	for _, m := range w.everyone() {
		w.crash(m)
	}
	time.Sleep([]time.Duration{time.Second, time.Hour, 72 * time.Hour}[w.rand.IntN(3)])
	first := w.anyOf(w.members(ring.Node))
	returned := slices.DeleteFunc(w.everyone(), func(m *machine) bool { return m != first && w.rand.IntN(2) == 0 })
	w.logEvent("after a power failure, %s return", ids(returned))
	if w.rand.IntN(2) == 0 {
		w.logEvent("%s is empty", first.id)
		w.wipe(first)
	}
	for _, m := range returned {
		w.restart(m)
	}
	w.observe(time.Minute)
}

// loseMember kills or freezes a member while a node restarts. The operator may then forget it.
func (w *statusWorld) loseMember() {
	lost, kind := w.anyOf(w.everyone()), w.rand.IntN(3)
	w.logEvent("%s is lost (%d)", lost.id, kind)
	[]func(*machine){w.kill, w.crash, w.freeze}[kind](lost)
	time.Sleep(detectionTime)
	other := w.anyOf(slices.DeleteFunc(w.members(ring.Node), func(m *machine) bool { return m == lost }))
	w.logEvent("%s restarts", other.id)
	w.stop(other)
	w.restart(other)
	w.observe(time.Minute)
	if lost.frozen || w.rand.IntN(2) == 0 || lost.isNode() && len(w.nodesUp(lost.region)) < 2 {
		return
	}
	w.logEvent("%s is forgotten", lost.id)
	_, err := w.admin(other).SetState(w.t.Context(), &ringmodv1.SetStateRequest{MemberId: lost.id, State: ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN})
	w.must(err)
	lost.gone = true
	if w.awaitOK(); !lost.isNode() {
		w.addMember(lost.region, ring.Gateway)
	}
}

// scaleGateways replaces a gateway as an autoscaler does.
func (w *statusWorld) scaleGateways() {
	old := w.anyOf(w.members(ring.Gateway))
	if old.gone = true; w.rand.IntN(2) == 0 {
		w.logEvent("%s is killed and replaced", old.id)
		w.crash(old)
		time.Sleep(time.Second)
		w.run(w.addMember(old.region, ring.Gateway))
	} else {
		w.logEvent("%s stops", old.id)
		w.stop(old)
		defer w.addMember(old.region, ring.Gateway)
	}
	for range 6 {
		time.Sleep(10 * time.Second)
		if r, err := w.checkedStatus(w.anyOf(w.members(ring.Node))); !isOK(r) {
			w.t.Fatalf("S3: false alarm: %v, %v", r.GetHealth(), err)
		}
	}
}

// installRetiredKey gives the retired key to a running member, or to one that starts with an empty disk.
func (w *statusWorld) installRetiredKey() {
	m := w.anyOf(w.everyone())
	w.logEvent("%s gets the retired key", m.id)
	if w.setKey(m, true); w.rand.IntN(2) == 0 {
		w.logEvent("%s restarts with an empty disk", m.id)
		w.stop(m)
		w.wipe(m)
		w.restart(m)
	}
	time.Sleep(detectionTime)
	w.observe(time.Minute)
}

// cloneNode runs a copy of a node's data directory on another machine, before or after the original starts.
func (w *statusWorld) cloneNode() {
	original := w.anyOf(w.members(ring.Node))
	clone := w.add(original.id+cloneSuffix, original.region, "", ring.Node)
	w.setKey(clone, false)
	w.kill(original)
	synctest.Wait()
	w.must(os.CopyFS(clone.disk.dir, os.DirFS(original.disk.dir)))
	for _, i := range w.rand.Perm(2) {
		m := []*machine{original, clone}[i]
		w.logEvent("%s starts", m.id)
		w.restart(m)
		time.Sleep(time.Duration(w.rand.IntN(12_000)) * time.Millisecond)
	}
	time.Sleep(detectionTime)
	if original.running.hasExited() || !clone.running.hasExited() {
		w.t.Fatalf("S4: %s has exited: %t; its clone: %t", original.id, original.running.hasExited(), clone.running.hasExited())
	}
	w.kill(clone)
}

// purgeDuringAFault purges a file that the gateways have in memory while a member is frozen.
func (w *statusWorld) purgeDuringAFault() {
	frozen := w.anyOf(w.everyone())
	w.logEvent("purge while %s is frozen", frozen.id)
	w.freeze(frozen)
	at := w.anyOf(slices.DeleteFunc(w.members(ring.Node), func(m *machine) bool { return m == frozen }))
	r, err := w.admin(at).Purge(w.t.Context(), &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Target{Target: file(0, 0, ".mod").String()}})
	w.must(err)
	for _, gw := range w.members(ring.Gateway) {
		if gw != frozen {
			w.wantResponse(gw, 0, http.StatusGone)
		}
	}
	if got := slices.Concat(r.GetUnconfirmed(), r.GetUnconfirmedGateways()); !slices.Equal(got, []string{frozen.id}) {
		w.t.Fatalf("S5: the purge names %q as unconfirmed, want %s", got, frozen.id)
	}
}
