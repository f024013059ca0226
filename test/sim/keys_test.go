package sim

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const year = 365 * 24 * time.Hour

// keyedWorld is two regions whose members use cluster keys and real TLS. The gateways do not gossip,
// so they run outside World.live, whose users expect every process to have a Membership.
type keyedWorld struct {
	*World

	keys      string // directory of the key files
	followers []*process
}

// offlineSource keeps a gateway from hiding the loss of its nodes by fetching from upstream.
type offlineSource struct{ *source }

func (offlineSource) Offline() bool { return true }

// delayedSource makes a fetch last longer than the interval between misses, so that calls are in
// flight at all times.
type delayedSource struct{ *source }

func (s delayedSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if err := s.pause(ctx, 1100*time.Millisecond); err != nil {
		return nil, err
	}
	return s.source.Fetch(ctx, t, v, o)
}

// runKeyed creates keys, lets them age, and then runs a test on a new cluster.
func runKeyed(t *testing.T, age, certificateLifetime time.Duration, test func(w *keyedWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &keyedWorld{keys: writeKeys(t)}
		time.Sleep(age)
		w.World = newWorld(t, 1, ring.DefaultSpec())
		w.memory = 1 // disables the gateways' memory caches
		w.setDelays(500*time.Microsecond, 20*time.Millisecond)
		w.openOperatorPort()
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			o.ClusterKeyFile = w.keyFile(identity.Role(p.m.role.String()))
			m.Caller, m.CertificateLifetime, m.Upstream = nil, certificateLifetime, delayedSource{p.source}
			if !o.Node {
				o.Join, o.ViewFrom = nil, []string{grpcAddr(w.nodes(p.m.region)[0])}
				m.Upstream = offlineSource{p.source}
			}
		}
		defer w.end()
		w.startMembers()
		test(w)
	})
}

func writeKeys(t *testing.T) (dir string) {
	t.Helper()
	keys, err := clusterkey.New("sim")
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	for role, key := range keys {
		text, err := key.Encode()
		if err := errors.Join(err, os.WriteFile(filepath.Join(dir, string(role)+".key"), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func (w *keyedWorld) keyFile(role identity.Role) string {
	return filepath.Join(w.keys, string(role)+".key")
}

func grpcAddr(node *machine) string { return netip.AddrPortFrom(node.host, grpcPort).String() }

// startMembers starts the members a few seconds apart, so that they renew at different times.
func (w *keyedWorld) startMembers() {
	w.t.Helper()
	for i, region := range []string{"r1", "r1", "r2", "r2"} {
		w.run(w.add(fmt.Sprintf("n%d", i+1), region, "", ring.Node))
		w.sleep(3 * time.Second)
	}
	if _, err := w.converge(convergeTimeout); err != nil {
		w.t.Fatal(err)
	}
	for i, region := range w.regions() {
		p, err := w.boot(w.add(fmt.Sprintf("g%d", i+1), region, "", ring.Gateway))
		if err != nil {
			w.t.Fatal(err)
		}
		w.followers = append(w.followers, p)
		w.sleep(3 * time.Second)
	}
}

func (w *keyedWorld) end() {
	for _, p := range w.followers {
		p.m.ended = append(p.m.ended, p)
		p.disconnect()
		p.stop()
		p.forceStop()
	}
	for _, violation := range w.shutdown() {
		w.t.Error(violation)
	}
	if w.t.Failed() && *logs {
		for _, id := range w.order {
			w.t.Logf("log of %s:\n%s", id, w.machines[id].logs)
		}
	}
}

// wantServedFor sends a miss and a hit or list to every gateway each second, and checks the
// responses. Upstream has enough files for 216 seconds.
func (w *keyedWorld) wantServedFor(d time.Duration) {
	w.t.Helper()
	extensions := []string{".info", ".mod", ".zip"}
	for i := range int(d / time.Second) {
		mod := i / len(extensions) % len(zipSizes)
		if i%len(extensions) == 0 {
			w.origin.publish(mod)
		}
		miss, hit := file(mod, w.origin.count(mod)-1, extensions[i%len(extensions)]), file(0, 0, ".zip")
		if i%2 == 0 {
			hit = target.MustParse(modulePath(mod) + "/@v/list")
		}
		for _, gw := range w.gateways() {
			w.clients.running.Go(func() { w.clients.get(gw, miss, requestOptions{}) })
			w.clients.running.Go(func() { w.clients.get(gw, hit, requestOptions{}) })
		}
		time.Sleep(time.Second)
	}
	w.clients.running.Wait()
	for _, r := range w.journal.responses {
		if r.status != http.StatusOK || !r.complete || r.mismatch != "" || r.versionCount < 0 {
			w.t.Error(w.journal.describe(r), r.err)
		}
	}
}

// status returns the cluster's status, as an operator with a key gets it.
func (w *keyedWorld) status() *ringmodv1.StatusResponse {
	w.t.Helper()
	creds, err := identity.Open(identity.Config{KeyFile: w.keyFile(identity.Operator), Self: identity.Identity{ID: "me"}})
	if err != nil {
		w.t.Fatal(err)
	}
	conn, err := grpc.NewClient("passthrough:///"+grpcAddr(w.nodes("")[0]),
		grpc.WithContextDialer(w.operator.Dial), grpc.WithTransportCredentials(creds.Client("", 0)))
	if err != nil {
		w.t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(w.t.Context(), commandTimeout)
	defer cancel()
	status, err := ringmodv1.NewAdminServiceClient(conn).Status(ctx, &ringmodv1.StatusRequest{})
	if err != nil {
		w.t.Fatal(err)
	}
	return status
}

// wantHealth checks the cluster's verdict and the codes of its reasons.
func (w *keyedWorld) wantHealth(verdict ringmodv1.HealthVerdict, codes ...string) {
	w.t.Helper()
	health := w.status().GetHealth()
	var got []string
	for _, reason := range health.GetReasons() {
		got = append(got, reason.GetCode())
	}
	if health.GetVerdict() != verdict || !slices.Equal(slices.Compact(got), codes) {
		w.t.Errorf("the health is %v, want %v with the reasons %q", health, verdict, codes)
	}
}

// counter returns the sum of a counter's series.
func (p *process) counter(name string) (sum float64) {
	for _, m := range p.series(name) {
		sum += m.GetCounter().GetValue()
	}
	return sum
}

// With this lifetime, each process renews its certificate every minute, and a certificate expires
// two minutes after it was issued.
func TestCertificateRenewalAndExpiryInterruptNoCalls(t *testing.T) {
	t.Parallel()
	runKeyed(t, 0, 3*time.Minute, func(w *keyedWorld) {
		w.wantServedFor(210 * time.Second)
		for _, p := range slices.Concat(w.live(), w.followers) {
			for _, retries := range []string{"ringmod_cluster_failovers_total", "ringmod_cluster_resumes_total", "ringmod_fill_takeovers_total"} {
				if n := p.counter(retries); n > 0 {
					w.t.Errorf("%s of %s is %v, want 0", retries, p.m.id, n)
				}
			}
		}
		w.wantHealth(ringmodv1.HealthVerdict_HEALTH_VERDICT_OK)
		for _, m := range w.status().GetMembers() {
			certs := m.GetReport().GetCertificates()
			i := slices.IndexFunc(certs, func(c *ringmodv1.CertificateStatus) bool { return c.GetUse() == "member" })
			if i < 0 || certs[i].GetNotBefore().AsTime().Before(w.start) {
				w.t.Errorf("%s has not renewed its certificate: %v", m.GetMember().GetId(), certs)
			}
		}
	})
}

func TestMembersConnectWithFiveYearOldKeys(t *testing.T) {
	t.Parallel()
	runKeyed(t, 5*year, 0, func(w *keyedWorld) {
		w.wantServedFor(6 * time.Second)
		w.wantHealth(ringmodv1.HealthVerdict_HEALTH_VERDICT_OK)
	})
}

func TestStatusWarnsHalfAYearBeforeTheKeysExpire(t *testing.T) {
	t.Parallel()
	runKeyed(t, 9*year+year/2, 0, func(w *keyedWorld) {
		w.wantServedFor(6 * time.Second)
		w.wantHealth(ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED, "cluster-key-expiring")
	})
}
