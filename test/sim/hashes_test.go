package sim

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// loseRegion kills the nodes of r2 and, if emptied is set, starts them without their data.
func (w *statusWorld) loseRegion(emptied bool) {
	time.Sleep(5 * time.Second)
	for _, n := range w.members(ring.Node) {
		if n.region != "r2" {
			continue
		}
		if w.kill(n); emptied {
			w.wipe(n)
			w.restart(n)
		}
	}
	time.Sleep(detectionTime)
}

func (w *statusWorld) purgeAndLift(at *machine, m module.Version) {
	for _, lift := range []bool{false, true} {
		time.Sleep(5 * time.Second)
		subject := &ringmodv1.PurgeRequest_Module{Module: &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version}}
		_, err := w.admin(at).Purge(w.t.Context(), &ringmodv1.PurgeRequest{Subject: subject, Lift: lift})
		w.must(err)
	}
	time.Sleep(5 * time.Second)
}

func (w *statusWorld) getFile(gw *machine, m module.Version, kind target.Kind) (status int, body string) {
	name, _ := target.ForVersion(m, kind)
	status, data, detail := w.requestAs("", gw.host, w.clients.client(gw), http.MethodGet, name.String(), nil)
	if status == 0 {
		w.t.Fatalf("%s: %s", name, detail)
	}
	return status, string(data)
}

func TestSeedsReportAStoredVersionAsMissingOnlyIfAllNodesRespond(t *testing.T) {
	t.Parallel()
	eachSeed(t, 4, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			w.allowImports(nil) // upstream has no private modules
			size := 1 + w.rand.IntN(2)
			w.startCluster(size, size)
			nodes, gw, emptied := w.members(ring.Node), w.members(ring.Gateway)[0], seed%2 == 0
			m := module.Version{Path: fmt.Sprint("corp.test/m", w.rand.Uint32()), Version: "v1.0.0"}
			w.importVariant(w.t.Context(), w.admin(nodes[len(nodes)-1]), m, 0, []target.Kind{target.Mod, target.Zip})
			onlyMod := module.Version{Path: m.Path + "x", Version: m.Version}
			w.importVariant(w.t.Context(), w.admin(nodes[len(nodes)-1]), onlyMod, 0, []target.Kind{target.Mod})
			time.Sleep(time.Minute + negativeTTL) // the nodes ask upstream for the missing .info, and cache its 404
			w.loseRegion(emptied)
			want := http.StatusServiceUnavailable
			if emptied {
				want = http.StatusNotFound
			}
			if got, body := w.getFile(gw, onlyMod, target.Mod); got != want {
				w.t.Errorf("the version without a zip: got %d %s, want %d", got, body, want)
			}
			for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
				if got, body := w.getFile(gw, m, kind); got != want {
					w.t.Errorf("%s of the imported version: got %d %s, want %d", kind, got, body, want)
				}
				if got, body := w.getFile(gw, module.Version{Path: m.Path, Version: "v1.1.0"}, kind); got != http.StatusNotFound {
					w.t.Errorf("%s of an unknown version: got %d %s, want 404", kind, got, body)
				}
			}
			if got, _, detail := w.requestAs("", gw.host, w.clients.client(gw), http.MethodGet, m.Path+"/@latest", nil); got != want {
				w.t.Errorf("@latest: got %d %s, want %d", got, detail, want)
			}
		})
	})
}

func TestSeedsRefuseOtherContentForAVersionWithoutCopies(t *testing.T) {
	t.Parallel()
	eachSeed(t, 6, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			var tagged atomic.Int32
			w.allowImports(&tagged)
			size := 1 + w.rand.IntN(2)
			w.startCluster(size, size)
			nodes, emptied := w.members(ring.Node), seed%2 == 0
			near, far := nodes[0], nodes[len(nodes)-1]
			kinds := [][]target.Kind{{target.Mod}, {target.Zip}, {target.Mod, target.Zip}}[seed%3]
			m := module.Version{Path: fmt.Sprint("corp.test/m", w.rand.Uint32()), Version: "v1.0.0"}
			for range w.rand.IntN(3) {
				w.importVariant(w.t.Context(), w.admin(far), m, w.rand.IntN(2), kinds)
				w.purgeAndLift(far, m)
			}
			tagged.Store(1) // otherwise r1 could fetch, and keep, the matching .mod of a lone zip
			w.importVariant(w.t.Context(), w.admin(far), m, 0, kinds)
			w.loseRegion(emptied)
			w.kill(near)
			w.restart(near)
			time.Sleep(detectionTime)
			want := func(upstream int32, variant int) {
				tagged.Store(upstream)
				if got := w.variantsAt(near, m); got != [2]int{variant, variant} {
					w.t.Fatalf("with variant %d upstream, got variants %v, want %d", upstream, got, variant)
				}
				time.Sleep(detectionTime)
			}
			want(1, -1)
			if n := w.importVariant(w.t.Context(), w.admin(near), m, 1, []target.Kind{target.Mod, target.Zip}); n > 0 {
				w.t.Fatalf("%d files of the other variant were imported", n)
			}
			want(0, 0)
			w.purgeAndLift(near, m)
			want(1, 1)
		})
	})
}

// One side of a partition fetches only the .mod, and the other side only one file of another content.
func TestSeedsResolveAConflictOfModFiles(t *testing.T) {
	t.Parallel()
	eachSeed(t, 4, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			var tagged atomic.Int32
			w.allowImports(&tagged)
			w.startCluster(1, 1)
			nodes, gateways := w.members(ring.Node), w.members(ring.Gateway)
			m := module.Version{Path: fmt.Sprint("corp.test/m", w.rand.Uint32()), Version: "v1.0.0"}
			get := func(gw *machine, kind target.Kind) string {
				_, body := w.getFile(gw, m, kind)
				return body
			}
			winner := int(seed % 2) // the older one, unless the other has a zip
			kinds := []target.Kind{target.Mod, []target.Kind{target.Mod, target.Zip}[winner]}
			w.addCut(cut{from: []*machine{nodes[0], gateways[0]}, to: []*machine{nodes[1], gateways[1]}, both: true, kind: membertest.All})
			for variant, gw := range gateways {
				time.Sleep(detectionTime + time.Minute)
				tagged.Store(int32(variant))
				if got := get(gw, kinds[variant]); got != string(privateContent(m, variant)[kinds[variant]]) {
					w.t.Fatalf("%s served %q during the partition", gw.id, got)
				}
			}
			time.Sleep(10 * time.Second)
			w.cuts = nil
			w.applyCuts()
			time.Sleep(3 * time.Minute)
			for _, gw := range gateways {
				if got := get(gw, target.Mod); got != string(privateContent(m, winner)[target.Mod]) {
					w.t.Errorf("%s serves %q, want variant %d", gw.id, got, winner)
				}
			}
			late := w.addMember("r3", ring.Node)
			w.repair()
			time.Sleep(detectionTime)
			for _, n := range nodes {
				w.kill(n)
			}
			time.Sleep(detectionTime)
			tagged.Store(int32(1 - winner))
			if got := w.variantsAt(late, m); got != [2]int{-1, -1} {
				w.t.Errorf("without the winner's copies, got variants %v", got)
			}
		})
	})
}
