package sim

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/sys/worker"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// licenseWorld is a cluster in two regions. Only the gateway g2 has no license rule.
type licenseWorld struct {
	*scenario

	scans   atomic.Int32
	failing atomic.Bool // every scan fails
}

func withLicenseWorld(t *testing.T, test func(*licenseWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &licenseWorld{scenario: &scenario{World: newWorld(t, 1, ring.DefaultSpec())}}
		defer func() {
			for _, violation := range w.shutdown() {
				t.Error(violation)
			}
		}()
		rules := filepath.Join(w.dir, "rules")
		if err := os.WriteFile(rules, []byte(`rules: [{modules: "*", licenses: MIT}]`), 0o600); err != nil {
			t.Fatal(err)
		}
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			if !o.Node && p.m.id != "g2" {
				o.RulesFile = rules
			}
			m.ScanLicense = func(ctx context.Context, text []byte) (licensescan.Match, error) {
				if w.scans.Add(1); w.failing.Load() {
					return licensescan.Match{}, worker.ErrLowMemory
				}
				return scanLicense(ctx, text)
			}
		}
		w.addMembers("r1", 3, 2)
		w.addMembers("r2", 1, 1)
		test(w)
	})
}

// release publishes a version of each module, and returns its number.
func (w *licenseWorld) release() int {
	for mod := range zipSizes {
		w.origin.publish(mod)
	}
	return w.origin.count(0) - 1
}

func (w *licenseWorld) download(gateway string, mod, version int) int {
	status, _, _ := w.request(w.machines[gateway].host, w.clients.client(w.machines[gateway]), file(mod, version, ".zip").String(), nil)
	return status
}

// wantRule checks that both regions serve exactly the versions under MIT.
func (w *licenseWorld) wantRule(when string) {
	w.t.Helper()
	for _, gateway := range []string{"g1", "g3"} {
		for mod := range zipSizes {
			for version := range w.origin.count(mod) {
				want := http.StatusForbidden
				if licenseOf(module.Version{Path: modulePath(mod), Version: versionOf(version)}) == "MIT" {
					want = http.StatusOK
				}
				if got := w.download(gateway, mod, version); got != want {
					w.t.Errorf("%s: %s returns %d for %s, want %d", when, gateway, got, file(mod, version, ".zip"), want)
				}
			}
		}
	}
}

// wrongListings returns the stored versions that the inventory lists with other licenses than they have.
func (w *licenseWorld) wrongListings() (wrong []string) {
	w.t.Helper()
	gateway, resp := w.machines["g2"], &ringmodv1.ListVersionsResponse{}
	_, body, detail := w.request(gateway.host, w.clients.client(gateway), "-/api/v1/versions", nil)
	if err := protojson.Unmarshal(body, resp); err != nil || len(resp.GetVersions()) == 0 {
		w.t.Fatalf("listing: %v %s", err, detail)
	}
	for _, v := range resp.GetVersions() {
		want := licenseOf(module.Version{Path: v.GetModule(), Version: v.GetVersion()})
		if got := licensescan.Summary(v.GetLicenses()); v.GetReplicas() > 0 && !slices.Equal(got, []string{want}) {
			wrong = append(wrong, fmt.Sprint(v.GetModule(), "@", v.GetVersion(), got))
		}
	}
	return wrong
}

func (w *licenseWorld) reboot(machines []*machine) {
	for _, m := range machines {
		w.kill(m)
	}
	w.heal()
	if _, err := w.converge(convergeTimeout); err != nil {
		w.t.Fatal(err)
	}
}

func TestLicenseRuleHoldsWhileANodeIsDeadFrozenOrEmptied(t *testing.T) {
	t.Parallel()
	withLicenseWorld(t, func(w *licenseWorld) {
		for i, fault := range []func(*machine){w.crash, w.freeze, func(m *machine) { w.kill(m); w.wipe(m); w.heal() }} {
			for _, victim := range []string{"n1", "n2"} {
				w.release()
				fault(w.machines[victim])
				w.wantRule(fmt.Sprint("fault ", i, " at ", victim))
				w.reboot(w.gateways())
				w.sleep(time.Minute)
			}
		}
	})
}

func TestLicensesAreDetectedInTheBackgroundAndSurviveARestart(t *testing.T) {
	t.Parallel()
	withLicenseWorld(t, func(w *licenseWorld) {
		w.release()
		w.release()
		for mod := range zipSizes {
			if w.download("g2", mod, 0) != http.StatusOK || w.download("g2", mod, 1) != http.StatusOK || w.scans.Load() > 0 {
				t.Fatal("without a rule, a download failed or waited for a scan")
			}
		}
		w.sleep(7 * time.Minute) // until the first periodic pass is over
		if wrong := w.wrongListings(); wrong != nil {
			t.Errorf("wrong licenses: %q", wrong)
		}
		w.sleep(time.Minute)
		w.failing.Store(true)
		w.reboot(slices.Concat(w.nodes(""), w.gateways()))
		if wrong := w.wrongListings(); wrong != nil {
			t.Errorf("wrong licenses after a restart: %q", wrong)
		}
	})
}

func TestFailedLicenseDetectionRefusesTheZipUntilItSucceeds(t *testing.T) {
	t.Parallel()
	withLicenseWorld(t, func(w *licenseWorld) {
		w.failing.Store(true)
		if got := w.download("g1", licensedModule, w.release()); got != http.StatusServiceUnavailable {
			t.Errorf("got status %d, want 503", got)
		}
		w.sleep(2 * time.Minute)
		w.wrongListings() // this starts another detection
		w.sleep(time.Second)
		if wrong := w.wrongListings(); !slices.Equal(wrong, []string{modulePath(licensedModule) + "@v1.0.0[failed]"}) {
			t.Errorf("got the listings %q, want one failure", wrong)
		}
		w.failing.Store(false)
		w.sleep(10 * time.Second)
		w.wantRule("after the failure")
	})
}
