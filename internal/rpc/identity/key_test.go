package identity

import (
	"context"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

const (
	year = 365 * 24 * time.Hour
	// reloadTime is long enough for Run to load a file, or to report that it cannot.
	reloadTime = 2*reload.WatchInterval + time.Second
)

func newKeys(t *testing.T, create func(string) (clusterkey.Set, error)) clusterkey.Set {
	t.Helper()
	keys, err := create("ringmod")
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func rotate(t *testing.T, keys clusterkey.Set) clusterkey.Set {
	t.Helper()
	return newKeys(t, func(string) (clusterkey.Set, error) { return keys.Rotate() })
}

func writeKey(t *testing.T, name string, key *clusterkey.Key) {
	t.Helper()
	text, err := key.Encode()
	if err == nil {
		err = os.WriteFile(name, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// withKey returns cfg with a new file that holds key.
func withKey(t *testing.T, cfg Config, key *clusterkey.Key) Config {
	t.Helper()
	cfg.KeyFile = filepath.Join(t.TempDir(), "cluster.key")
	cfg.DefaultID = func() (string, error) { return "x1", nil }
	writeKey(t, cfg.KeyFile, key)
	return cfg
}

// start opens credentials and runs them until the test ends.
func start(t *testing.T, cfg Config) *Credentials {
	t.Helper()
	c := open(t, cfg)
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return c
}

// watch opens a stream that never ends by itself. The result reports whether it has been broken.
func watch(t *testing.T, conn *grpc.ClientConn) (broken func() bool) {
	t.Helper()
	stream, err := healthpb.NewHealthClient(conn).Watch(t.Context(), &healthpb.HealthCheckRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		_, _ = stream.Recv()
	}()
	return func() bool {
		synctest.Wait()
		return ctx.Err() != nil
	}
}

// callFor calls the server once a second, and fails the test if a call fails.
func callFor(t *testing.T, conn *grpc.ClientConn, d time.Duration) {
	t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		if err := call(t.Context(), conn); err != nil {
			t.Fatalf("at %v: %v", time.Now(), err)
		}
	}
}

func TestKeyCertifiesOnlyItsOwnRole(t *testing.T) {
	t.Parallel()
	keys := newKeys(t, clusterkey.New)
	verifier := open(t, withKey(t, Config{}, keys[Node])).current.Load().trust
	for holder, key := range keys {
		for _, claimed := range clusterkey.Roles() {
			m := &material{self: Identity{"ringmod", claimed, "x1"}, key: key}
			if err := m.issue(DefaultLifetime); err != nil {
				t.Fatal(err)
			}
			// The other roles' issuers are public, so the holder can send them too.
			chain := []*x509.Certificate{m.cert.Leaf, keys[claimed].Active.Issuer, key.Active.Issuer}
			for usage, want := range map[x509.ExtKeyUsage]bool{
				x509.ExtKeyUsageClientAuth: claimed == holder,
				x509.ExtKeyUsageServerAuth: claimed == holder && holder == Node,
			} {
				if _, _, err := verifier.verify(chain, usage); want && err != nil || !want && !errors.Is(err, ErrWrongRole) {
					t.Errorf("%s key as %s, usage %v: got %v", holder, claimed, usage, err)
				}
			}
		}
	}
}

func TestOpenRefusesAKeyThatDoesNotFit(t *testing.T) {
	t.Parallel()
	keys, moving, ca := newKeys(t, clusterkey.New), newKeys(t, clusterkey.NewFromCerts), newCA(t, "other")
	certs := files(t, ca.issue(t, "spiffe://other/node/n1"), ca.bundle(t))
	for name, test := range map[string]struct {
		cfg  Config
		key  *clusterkey.Key
		want error
	}{
		"another role":                    {Config{Self: Identity{Role: Node}}, keys[Gateway], ErrWrongRole},
		"another cluster name":            {Config{Self: Identity{Cluster: "other"}}, keys[Node], ErrForeignKey},
		"new cluster with certificates":   {certs, keys[Node], ErrExtraCerts},
		"move without certificates":       {Config{}, moving[Node], ErrNeedsCerts},
		"move with deleted certificates":  {Config{Cert: "gone", Key: "gone", CA: "gone"}, moving[Node], ErrNeedsCerts},
		"certificates of another cluster": {certs, moving[Node], ErrForeignKey},
	} {
		if _, err := Open(withKey(t, test.cfg, test.key)); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

func TestKeyWorksForTenYearsAndWarnsInTheLast(t *testing.T) {
	t.Parallel()
	future := newKeys(t, clusterkey.New) // a bubble's clock starts in 2000
	synctest.Test(t, func(t *testing.T) {
		if _, err := Open(withKey(t, Config{}, future[Node])); !errors.Is(err, ErrKeyTime) {
			t.Errorf("with a clock before the key's creation: got %v", err)
		}
		var log logBuffer
		keys := newKeys(t, clusterkey.New)
		cfg := withKey(t, Config{Logger: log.logger()}, keys[Node])
		node, gateway := open(t, cfg), open(t, withKey(t, Config{}, keys[Gateway]))
		_, l := serve(t, node)
		for _, step := range []struct {
			jump     time.Duration
			warnings int
		}{{5 * year, 0}, {4*year + 24*time.Hour, 1}} {
			time.Sleep(step.jump) // Run is not running, as if the clock had been set
			if err := call(t.Context(), dial(t, l, gateway.Client("x1", 0))); err != nil {
				t.Errorf("at %v: %v", time.Now(), err)
			}
			if node.warnExpiry(t.Context()); log.count("level=WARN") != step.warnings {
				t.Errorf("at %v: got the log %q, want %d warnings", time.Now(), log.String(), step.warnings)
			}
		}
		time.Sleep(year)
		if _, err := Open(cfg); !errors.Is(err, ErrKeyTime) {
			t.Errorf("with an expired key: got %v", err)
		}
	})
}

func TestClocksMayDifferByAlmostADay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		keys := newKeys(t, clusterkey.New)
		time.Sleep(year)
		node := open(t, withKey(t, Config{}, keys[Node]))
		leaf := node.fresh().cert.Leaf
		if before := time.Since(leaf.NotBefore); before < 24*time.Hour {
			t.Errorf("a new certificate is valid for a clock that is only %v behind", before)
		}
		for node.fresh().cert.Leaf == leaf {
			if left := time.Until(leaf.NotAfter); left < 24*time.Hour {
				t.Fatalf("a certificate is in use %v before it expires", left)
			}
			time.Sleep(time.Minute)
		}
		time.Sleep(25 * time.Hour)
		_, _, err := node.fresh().trust.verify([]*x509.Certificate{leaf, keys[Node].Active.Issuer}, x509.ExtKeyUsageServerAuth)
		if err == nil || !strings.Contains(err.Error(), "clock") {
			t.Errorf("got %v, want advice about the clock", err)
		}
	})
}

func TestRenewalFailsNoCallAndEndsOldConnections(t *testing.T) {
	t.Parallel()
	const lifetime = 6 * time.Minute
	for _, short := range []Role{Node, Gateway} {
		synctest.Test(t, func(t *testing.T) {
			keys, lifetimes := newKeys(t, clusterkey.New), map[Role]time.Duration{short: lifetime}
			_, l := serve(t, start(t, withKey(t, Config{Lifetime: lifetimes[Node]}, keys[Node])))
			conn := dial(t, l, start(t, withKey(t, Config{Lifetime: lifetimes[Gateway]}, keys[Gateway])).Client("x1", 0))
			first := watch(t, conn)
			callFor(t, conn, lifetime/2)
			second := watch(t, conn)
			if first() {
				t.Errorf("renewal of the %s's certificate broke a stream", short)
			}
			callFor(t, conn, lifetime/6+reloadTime)
			if !first() || second() {
				t.Errorf("after the %s's first certificate expired: its stream is broken: %t; a later one: %t", short, first(), second())
			}
		})
	}
}

func TestRotationFailsNoCallAndLocksOutTheOldKey(t *testing.T) {
	t.Parallel()
	for _, fromCerts := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			keys, ca := newKeys(t, clusterkey.New), newCA(t, "ringmod")
			cfgs, stale := map[Role]Config{Node: {}, Gateway: {}}, withKey(t, Config{}, keys[Gateway])
			keys = rotate(t, keys)
			if fromCerts {
				keys, stale = newKeys(t, clusterkey.NewFromCerts), files(t, ca.issue(t, "spiffe://ringmod/gateway/old"), ca.bundle(t))
				for role := range cfgs {
					cfgs[role] = files(t, ca.issue(t, "spiffe://ringmod/"+string(role)+"/named"), ca.bundle(t))
				}
			}
			for role, cfg := range cfgs {
				cfgs[role] = withKey(t, cfg, keys[role])
			}
			node := start(t, cfgs[Node])
			self := node.Self()
			_, l := serve(t, node)
			conn, staleConn := dial(t, l, start(t, cfgs[Gateway]).Client(self.ID, 0)), dial(t, l, open(t, stale).Client("", 0))
			staleStream := watch(t, staleConn)
			var kept func() bool
			for range 2 {
				keys = rotate(t, keys)
				for _, role := range []Role{Node, Gateway} {
					writeKey(t, cfgs[role].KeyFile, keys[role])
					callFor(t, conn, reloadTime)
				}
				if kept == nil {
					kept = watch(t, conn)
				}
			}
			if kept() || !staleStream() || status.Code(call(t.Context(), staleConn)) != codes.Unavailable {
				t.Errorf("from certificates: %t; stream of the new key is broken: %t; of the old key: %t", fromCerts, kept(), staleStream())
			}
			if fromCerts {
				if err := errors.Join(os.Remove(cfgs[Node].CA), node.Reload()); err != nil {
					t.Errorf("after the move, the CA file is still needed: %v", err)
				}
			}
			if got := node.Status(); node.Self() != self || len(got) != 2 || got[1].GetGeneration() != 2 || !got[1].GetInUse() {
				t.Errorf("got %v with %v, want %v with only generation 2", node.Self(), got, self)
			}
		})
	}
}

func TestConnectionClosesWhenItsCAIsRemovedOrItsCertificateExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old, current := newCA(t, "ringmod"), newCA(t, "ringmod")
		both, own := append(old.bundle(t), current.bundle(t)...), current.issue(t, "spiffe://ringmod/node/n1")
		cfg := files(t, own, both)
		node := start(t, cfg)
		_, l := serve(t, node)
		connect := func(p pair) func() bool { return watch(t, dial(t, l, open(t, files(t, p, both)).Client("n1", 0))) }
		const uri = "spiffe://ringmod/gateway/g1"
		removed, expiring, valid := connect(old.issue(t, uri)), connect(current.forge(t, nil, uri)), connect(current.issue(t, uri))
		if got := node.Status(); len(got) != 3 || !got[1].GetInUse() || got[1].GetId() != Fingerprint(current.cert.Raw) || got[2].GetInUse() {
			t.Errorf("got %v, want both CAs, and first the one in use", got)
		}

		write(t, cfg, own, current.bundle(t))
		time.Sleep(reloadTime)
		if !removed() || expiring() || valid() {
			t.Errorf("after the removal, broken: %t, %t, %t; want only the first", removed(), expiring(), valid())
		}
		time.Sleep(time.Hour)
		if !expiring() || valid() {
			t.Errorf("after the expiry, broken: %t, %t; want only the first", expiring(), valid())
		}
	})
}

func TestKeyOfAnotherClusterIsNotReloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		keys := newKeys(t, clusterkey.New)
		cfg := withKey(t, Config{}, keys[Node])
		node := start(t, cfg)
		writeKey(t, cfg.KeyFile, newKeys(t, clusterkey.New)[Node])
		time.Sleep(reloadTime)
		if !errors.Is(node.Reload(), ErrForeignKey) || node.ReloadError() == "" || node.ClusterKey().Series != keys[Node].Series {
			t.Errorf("got the key %v and the error %q", node.ClusterKey(), node.ReloadError())
		}
		writeKey(t, cfg.KeyFile, rotate(t, rotate(t, rotate(t, keys)))[Node]) // a member may skip steps
		time.Sleep(reloadTime)
		if node.ReloadError() != "" || node.ClusterKey().Active.Number != 2 {
			t.Errorf("got the key %v and the error %q", node.ClusterKey(), node.ReloadError())
		}
	})
}

func TestKeyThatBecomesWorldReadableIsReported(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no permission bits")
	}
	cfg := withKey(t, Config{}, newKeys(t, clusterkey.New)[Node])
	node := open(t, cfg)
	if err := errors.Join(os.Chmod(cfg.KeyFile, 0o644), node.Reload()); !errors.Is(err, clusterkey.ErrWorldReadable) {
		t.Errorf("got %v", err)
	}
}

func TestKeyCertifiesOnlyDirectlyAndForItsOwnCluster(t *testing.T) {
	t.Parallel()
	key := newKeys(t, clusterkey.New)[Node]
	m := &material{self: Identity{"other", Node, "x1"}, key: key}
	if err := m.issue(DefaultLifetime); err != nil {
		t.Fatal(err)
	}
	verifier, issuer, root := &trust{key: key}, key.Active.Issuer, key.Active.Root
	if verifier.permits([]*x509.Certificate{m.cert.Leaf, issuer, root}, m.self) {
		t.Error("it certifies a member of another cluster")
	}
	// An issuer that the holder has signed could name any role.
	if verifier.permits([]*x509.Certificate{m.cert.Leaf, issuer, issuer, root}, Identity{"ringmod", Node, "x1"}) {
		t.Error("it certifies through a second issuer")
	}
}

// The client completes such a handshake, so that the server can report it.
func TestClientRefusesAnUntrustedServerThatClaimsANewerKey(t *testing.T) {
	t.Parallel()
	added := rotate(t, newKeys(t, clusterkey.New))
	old := *added[Gateway]
	old.Generations = old.Generations[:1]
	_, l := serve(t, open(t, withKey(t, Config{}, rotate(t, added)[Node]))) // it still accepts the old key
	client := open(t, withKey(t, Config{}, &old))
	if err := call(t.Context(), dial(t, l, client.Client("x1", 0))); err == nil {
		t.Error("the call succeeded")
	}
}

func TestRetiredGenerationIsNeverTrustedAgain(t *testing.T) {
	t.Parallel()
	first := newKeys(t, clusterkey.New)
	added := rotate(t, first)
	switched := rotate(t, added)
	retired := rotate(t, switched)
	for name, tt := range map[string]struct {
		used, next          clusterkey.Set
		onReload, onRestart error
	}{
		"next step":                   {used: switched, next: retired},
		"same key":                    {used: retired, next: retired},
		"one step back":               {used: switched, next: added},
		"lacks the active generation": {used: switched, next: first, onReload: ErrRetiredKey},
		"trusts a retired generation": {used: retired, next: switched, onReload: ErrRetiredKey, onRestart: ErrRetiredKey},
		"key of a new cluster":        {used: retired, next: newKeys(t, clusterkey.New), onReload: ErrRetiredKey},
	} {
		if err := new(Config).checkRetired(tt.next[Node], &material{key: tt.used[Node]}); !errors.Is(err, tt.onReload) {
			t.Errorf("%s, on a reload: got %v, want %v", name, err, tt.onReload)
		}
		cfg := Config{RetiredFile: filepath.Join(t.TempDir(), "retired")}
		open(t, withKey(t, cfg, tt.used[Node]))
		if _, err := Open(withKey(t, cfg, tt.next[Node])); !errors.Is(err, tt.onRestart) {
			t.Errorf("%s, after a restart: got %v, want %v", name, err, tt.onRestart)
		}
	}
}
