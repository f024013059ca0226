package sim

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// wantCodes checks the codes of the status that a node reports.
func (w *statusWorld) wantCodes(at string, want ...string) {
	w.t.Helper()
	r, err := w.checkedStatus(w.machines[at])
	var got []string
	for _, reason := range r.GetHealth().GetReasons() {
		got = append(got, reason.GetCode())
	}
	if err != nil || !slices.Equal(got, want) {
		w.t.Fatalf("%s reports %v (%v), want %q", at, r.GetHealth(), err, want)
	}
}

func (w *statusWorld) wantProbe(m *machine, path string, want int) {
	w.t.Helper()
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return w.operator.Dial(ctx, addr) }
	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodGet, "http://"+netip.AddrPortFrom(m.host, adminPort).String()+path, http.NoBody)
	w.must(err)
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	w.must(err)
	if resp.Body.Close(); resp.StatusCode != want {
		w.t.Fatalf("%s of %s returned %d, want %d", path, m.id, resp.StatusCode, want)
	}
}

func (w *statusWorld) purgeAt(at string, mod int, lift bool) *ringmodv1.PurgeResponse {
	w.t.Helper()
	r, err := w.admin(w.machines[at]).Purge(w.t.Context(), &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Target{Target: file(mod, 0, ".mod").String()}, Lift: lift})
	w.must(err)
	return r
}

// rotateWithout takes the members through a rotation, of which one receives only the first steps.
func (w *statusWorld) rotateWithout(missed *machine, steps int) {
	for step := range 3 {
		next, err := w.current.Rotate()
		w.must(err)
		w.current = next
		for _, m := range w.everyone() {
			if m != missed || step < steps {
				w.setKey(m, false)
			}
		}
		time.Sleep(10 * time.Second)
	}
	w.writeKey("operator", w.current[clusterkey.Operator])
	for _, conn := range w.conns {
		_ = conn.Close()
	}
	clear(w.conns)
	time.Sleep(detectionTime)
}

func TestGatewayThatMissedARotationIsNamedAndStopsServing(t *testing.T) {
	t.Parallel()
	weeklyIfRaced(t, time.Tuesday)
	for steps := range 2 {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.startCluster(2)
			g := w.machines["g1"]
			w.rotateWithout(g, steps)
			w.wantCodes("n1", "member-locked-out")
			w.wantProbe(g, "/-/available", http.StatusServiceUnavailable)
			w.wantResponse(g, 0, http.StatusOK)
			time.Sleep(11 * time.Minute)
			if got := w.purgeAt("n1", 0, false).GetUnconfirmedGateways(); !slices.Equal(got, []string{"g1"}) {
				w.t.Errorf("unconfirmed: %q", got)
			}
			w.wantResponse(g, 0, http.StatusServiceUnavailable)
			w.stop(g)
			w.restart(g)
			w.wantResponse(g, 0, http.StatusServiceUnavailable)
			w.repair()
			w.wantResponse(g, 0, http.StatusGone)
		})
	}
}

func TestOnlyTheNodeThatMissedARotationIsNotReady(t *testing.T) {
	t.Parallel()
	for steps := range 2 {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.startCluster(2)
			w.rotateWithout(w.machines["n2"], steps)
			w.wantCodes("n1", "member-locked-out", "node-down")
			w.wantProbe(w.machines["n2"], "/readyz", http.StatusServiceUnavailable)
			w.wantProbe(w.machines["n1"], "/readyz", http.StatusOK)
			w.wantProbe(w.machines["g1"], "/readyz", http.StatusOK)
			w.repair()
		})
	}
}

func TestMemberDoesNotStartWithAKeyThatItHasRetired(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(1)
		for _, m := range w.everyone() {
			w.kill(m)
			w.setKey(m, true)
			if _, err := w.boot(m); !errors.Is(err, identity.ErrRetiredKey) {
				w.t.Errorf("starting %s: %v", m.id, err)
			}
		}
	})
}

func TestEmptiedNodeServesAndLearnsThePrivatePatternsFromAnyMember(t *testing.T) {
	t.Parallel()
	for _, informant := range []string{"n2", "g1"} {
		runStatusWorld(t, 1, func(w *statusWorld) {
			w.options = func(m *machine, o *config.Options) {
				if m.id == "n3" {
					o.Private = modulePath(0)
				}
			}
			w.startCluster(3)
			time.Sleep(detectionTime)
			for _, m := range w.everyone() {
				w.kill(m)
			}
			w.wipe(w.machines["n1"])
			w.restart(w.machines["n1"])
			if informant != "n2" { // a second node without data knows no more
				w.wipe(w.machines["n2"])
				w.restart(w.machines["n2"])
			}
			g := w.addMember("r1", ring.Gateway)
			w.run(g)
			time.Sleep(detectionTime)
			w.wantResponse(g, 2, http.StatusOK)
			w.restart(w.machines[informant])
			if informant == "g1" {
				w.wantResponse(w.machines["g1"], 0, http.StatusServiceUnavailable)
			}
			time.Sleep(6 * time.Minute)
			w.wantResponse(g, 0, http.StatusServiceUnavailable)
			w.wantResponse(g, 1, http.StatusOK)
		})
	}
}

func TestNodeThatWasOffForDaysDoesNotBringBackARemovedMember(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2, 2)
		n1, g2 := w.machines["n1"], w.machines["g2"]
		w.kill(w.machines["n2"])
		w.stop(g2)
		g2.gone = true
		for _, m := range w.nodes("r2") {
			w.kill(m)
			w.forget(m)
			m.gone = true
		}
		time.Sleep(detectionTime)
		w.kill(w.machines["g1"])
		w.kill(n1)
		time.Sleep(72 * time.Hour)
		w.restart(n1)
		time.Sleep(21 * time.Minute)
		w.repair()
	})
}

func TestRestoreMergesWithNewerPurgesOfNodesAndGateways(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.options = func(m *machine, o *config.Options) {
			if m.isNode() && m.boots.Load() == 1 {
				o.Private = modulePath(3)
			}
		}
		w.startCluster(2)
		n1, g, ctx := w.machines["n1"], w.machines["g1"], w.t.Context()
		w.purgeAt("n1", 0, false)
		w.purgeAt("n1", 1, false)
		w.purgeAt("n1", 1, true)
		finding := store.Finding{Name: file(4, 0, ".info").String(), Old: "abc", First: time.Now(), Looked: time.Now()}
		w.must(errors.Join(n1.running.Membership.SetReplicas(ctx, 1), w.machines["n2"].running.handle.PutFinding(finding)))
		vanity := goimport.Record{Path: "go.example.com/m", Seen: 1, Tag: goimport.Tag{Prefix: "go.example.com/m", VCS: "git", URL: "https://code.example.com/m"}}
		w.must(vanityOf(w.machines["n2"]).Put(vanity))
		parts := w.backup(n1)
		w.purgeAt("n1", 2, false)

		for _, m := range w.nodes("") {
			w.kill(m)
			w.wipe(m)
		}
		w.move(w.machines["n2"])
		w.heal()
		time.Sleep(detectionTime)
		w.purgeAt("n1", 1, false)
		w.restoreTwice(n1, parts)
		time.Sleep(detectionTime)
		w.wantCodes("n2", "purges-lost")
		w.wantResponse(g, 2, http.StatusGone)
		w.purgeAt("n2", 2, true)
		w.wantResponse(g, 2, http.StatusOK)

		for _, m := range w.everyone() {
			w.crash(m)
		}
		w.wipe(g)
		w.repair()
		for mod, want := range []int{http.StatusGone, http.StatusGone, http.StatusOK, http.StatusServiceUnavailable} {
			w.wantResponse(g, mod, want)
		}
		for _, m := range w.nodes("") {
			if got, _ := vanityOf(m).Record(vanity.Path); got != vanity {
				w.t.Errorf("got the vanity record %+v, want %+v", got, vanity)
			}
		}
		hasFinding := func(p *process) bool { f, _ := p.handle.Finding(finding.Name); return f.Old == finding.Old }
		if n := n1.running.Membership.View().Spec().Replicas; n != 1 || !slices.ContainsFunc(w.nodesUp(""), hasFinding) {
			w.t.Errorf("the replication factor (%d) or the audit finding was not restored", n)
		}
	})
}

func vanityOf(m *machine) goimport.Store { return goimport.Store(filepath.Join(m.disk.dir, "direct")) }

func TestVanityRecordSurvivesTheReplacementOfEachNodeInTurn(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2)
		want := goimport.Record{Path: "go.example.com/m", Seen: 1, Tag: goimport.Tag{Prefix: "go.example.com/m", VCS: "git", URL: "https://code.example.com/m"}}
		w.must(vanityOf(w.machines["n1"]).Put(want))
		time.Sleep(time.Minute)
		for _, m := range w.nodes("") {
			w.kill(m)
			w.wipe(m)
			w.heal()
			time.Sleep(time.Minute)
			if got, _ := vanityOf(m).Record(want.Path); got != want {
				w.t.Errorf("got %+v, want %+v", got, want)
			}
		}
	})
}
