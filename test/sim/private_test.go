package sim

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/ring"
)

func TestNodeThatRestartsAloneKeepsTheOtherNodesPrivatePatterns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{World: newWorld(t, 1, ring.DefaultSpec())}
		defer func() {
			for _, violation := range s.shutdown() {
				t.Error(violation)
			}
		}()
		s.configure = func(p *process, o *config.Options, _ *daemon.Machine) {
			if p.m.id == "n1" && p.boot == 1 {
				o.Private = modulePath(0)
			}
		}
		s.origin.publish(0)
		s.origin.publish(1)
		s.addMembers("r1", 2, 1)
		s.sleep(10 * time.Second)
		s.kill(s.machines["n1"])
		s.kill(s.machines["n2"])
		s.restart(s.machines["n2"])
		s.sleep(time.Minute)

		r := s.clients.get(s.machines["g1"], file(0, 0, ".zip"), requestOptions{})
		if fetches := s.newFetches(); r.status != http.StatusServiceUnavailable || fetches != "" {
			t.Errorf("the private module: status %d%s", r.status, fetches)
		}
		if r := s.get("g1", file(1, 0, ".zip").String()); r.status != http.StatusOK {
			t.Errorf("a public module: status %d", r.status)
		}

		s.restart(s.machines["n1"]) // without the pattern
		s.sleep(time.Minute)
		s.kill(s.machines["n1"])
		s.kill(s.machines["n2"])
		s.restart(s.machines["n2"])
		s.sleep(time.Minute)
		if r := s.get("g1", file(0, 0, ".zip").String()); r.status != http.StatusOK {
			t.Errorf("after the pattern was removed: status %d", r.status)
		}
	})
}

const secretHost = "secret.test"

// requestSecret requests each kind of file of a module on secretHost, and returns the distinct statuses.
func (w *statusWorld) requestSecret(gw *machine) (statuses []int) {
	const m = secretHost + "/m"
	for _, path := range []string{
		m + "/@v/list", m + "/@latest", m + "/@v/main.info", m + "/@v/v1.0.0.info", m + "/@v/v1.0.0.mod", m + "/@v/v1.0.0.zip",
	} {
		status, _, _ := w.requestAs("", gw.host, w.clients.client(gw), http.MethodGet, path, nil)
		statuses = append(statuses, status)
	}
	return slices.Compact(statuses)
}

// wantSecretKept fails if a module on secretHost was fetched, except by a node that has the pattern.
func (w *statusWorld) wantSecretKept(withPattern *machine) {
	w.t.Helper()
	for _, f := range w.origin.history() {
		if strings.HasPrefix(f.target.Path, secretHost) && (f.by != withPattern.id || !withPattern.isNode()) {
			w.t.Fatalf("S6: %s requested %s from upstream", f.by, f.target)
		}
	}
}

func TestGatewayKeepsItsPrivateNamesFromANodeThatRestartsWithoutThePattern(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.options = func(m *machine, o *config.Options) {
			if !m.isNode() || m.boots.Load() == 1 {
				o.Private = secretHost
			}
		}
		w.startCluster(1)
		n, g := w.machines["n1"], w.machines["g1"]
		w.kill(n)
		w.restart(n)
		for range 20 {
			if got := w.requestSecret(g); !slices.Equal(got, []int{http.StatusServiceUnavailable}) {
				w.t.Fatalf("got the statuses %v", got)
			}
			time.Sleep(time.Second)
		}
		w.wantSecretKept(g)
		w.wantResponse(g, 0, http.StatusOK)
		w.wantCodes("n1", "gateway-errors", "private-differs")

		_, err := wire.Get(w.t.Context(), w.conn(n), cacheapi.Request{Target: file(1, 0, ".mod"), Private: true}, wire.Options{})
		if !errors.Is(err, privacy.ErrOtherNode) {
			t.Errorf("a request with outdated evidence: %v", err)
		}
	})
}

func TestOfflineNodesNeedNoPatternToReportAPrivateModuleAsMissing(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			w.configureMember(p, o, m)
			if m.Upstream = (offlineSource{p.source}); !o.Node {
				o.Private = secretHost
			}
		}
		w.startCluster(3)
		if got := w.requestSecret(w.machines["g1"]); !slices.Equal(got, []int{http.StatusNotFound}) {
			t.Errorf("got the statuses %v", got)
		}
	})
}
