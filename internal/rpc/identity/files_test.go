package identity

import (
	"bytes"
	"context"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/config/reload"
)

func TestOpenRejectsInvalidFilesWithAOneLineErrorNamingTheFile(t *testing.T) {
	t.Parallel()
	ours, other := newCA(t, "ringmod"), newCA(t, "ringmod")
	good := ours.issue(t, "spiffe://ringmod/node/n1")
	dated := func(from, to time.Duration) pair {
		return ours.forge(t, func(c *x509.Certificate) {
			c.NotBefore, c.NotAfter = time.Now().Add(from), time.Now().Add(to)
		}, "spiffe://ringmod/node/n1")
	}
	_, caKey, err := ours.PEM()
	if err != nil {
		t.Fatal(err)
	}
	node := "spiffe://ringmod/node/n1"
	for _, tt := range []struct {
		name string
		pair pair
		ca   []byte // if nil, our CA is used
		self Identity
		want string // error substring; empty for success
	}{
		{name: "valid", pair: good, self: Identity{"ringmod", Node, "n1"}},
		{name: "no expected identity", pair: good},
		{name: "two CAs", pair: good, ca: slices.Concat(other.bundle(t), ours.bundle(t))},
		{name: "no certificate", pair: pair{[]byte("hello"), good.key}, want: "cert.pem contains no PEM"},
		{name: "key in place of the certificate", pair: pair{good.key, good.key}, want: "must contain a certificate"},
		{name: "no key", pair: pair{good.cert, good.cert}, want: "key.pem must contain a private key"},
		{name: "broken certificate", pair: pair{bytes.Replace(good.cert, []byte("MII"), []byte("MIX"), 1), good.key}, want: "cert.pem"},
		{name: "another key", pair: pair{good.cert, ours.issue(t, node).key}, want: "private key does not match"},
		{name: "empty CA file", pair: good, ca: []byte{}, want: "ca.pem is empty"},
		{name: "no CA in the CA file", pair: good, ca: good.cert, want: "not a CA"},
		{name: "another CA", pair: good, ca: other.bundle(t), want: "--peer-ca"},
		{name: "expired", pair: dated(-2*time.Hour, -time.Hour), want: "certificate of node n1 expired at"},
		{name: "not valid yet", pair: dated(time.Hour, 2*time.Hour), want: "not valid before"},
		{name: "no identity", pair: ours.forge(t, nil), want: "no URI"},
		{name: "two names", pair: ours.forge(t, nil, node, node), want: "2 URIs"},
		{name: "another kind of URI", pair: ours.forge(t, nil, "https://example.com/"), want: "not of the form"},
		{name: "a CA", pair: pair{ours.bundle(t), caKey}, want: "not of the form"},
		{
			name: "a member that is a CA", want: "is a CA",
			pair: ours.forge(t, func(c *x509.Certificate) { c.IsCA, c.KeyUsage = true, x509.KeyUsageCertSign }, node),
		},
		{
			name: "client usage only", want: "extended key usages",
			pair: ours.forge(t, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] }, node),
		},
		{
			name: "operator with client usage only",
			pair: ours.forge(t, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] }, "spiffe://ringmod/operator/me"),
		},
		{name: "another cluster", pair: good, self: Identity{Cluster: "staging"}, want: `node n1 belongs to cluster ringmod, not staging`},
		{name: "another role", pair: good, self: Identity{"ringmod", Gateway, "n1"}, want: "issued to node n1, not gateway n1"},
		{name: "another id", pair: good, self: Identity{"ringmod", Node, "n2"}, want: "issued to node n1, not node n2"},
		{name: "not a gateway", pair: good, self: Identity{Role: Gateway}, want: "issued to node n1, not a gateway"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			if tt.ca == nil {
				tt.ca = ours.bundle(t)
			}
			cfg := files(t, tt.pair, tt.ca)
			cfg.Self = tt.self
			_, err := Open(cfg)
			if tt.want == "" {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
				t.Fatalf("got %v, want one line with %q", err, tt.want)
			}
			if !strings.Contains(err.Error(), filepath.Dir(cfg.CA)) {
				t.Errorf("%v names no file", err)
			}
		})
	}
	cfg := files(t, good, ours.bundle(t))
	cfg.CA = filepath.Join(t.TempDir(), "none.pem")
	if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), "none.pem") {
		t.Errorf("missing file: %v", err)
	}
}

// startCredentials opens the credentials and keeps their reload loop running until the test ends.
func startCredentials(t *testing.T, cfg Config) (*Credentials, *logBuffer) {
	t.Helper()
	logs := &logBuffer{}
	cfg.Logger = logs.logger()
	c := open(t, cfg)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- c.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return c, logs
}

func TestReloadAppliesValidFilesAndLogsInvalidOnesOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t, "ringmod")
		cfg := files(t, ca.issue(t, "spiffe://ringmod/node/n1"), ca.bundle(t))
		cfg.Self = Identity{"ringmod", Node, "n1"}
		c, logs := startCredentials(t, cfg)
		time.Sleep(time.Minute)
		first := c.current.Load()

		for _, broken := range []struct {
			name string
			pair pair
			want string
		}{
			{"garbage", pair{[]byte("garbage"), []byte("garbage")}, "no PEM certificate"},
			{"another member", ca.issue(t, "spiffe://ringmod/node/n2"), "issued to node n2"},
			{"another CA", newCA(t, "ringmod").issue(t, "spiffe://ringmod/node/n1"), "--peer-ca"},
		} {
			write(t, cfg, broken.pair, ca.bundle(t))
			time.Sleep(time.Minute)
			if c.current.Load() != first {
				t.Errorf("%s: broken files are in use", broken.name)
			}
			if got := logs.count(broken.want); got != 1 {
				t.Errorf("%s: logged %d times, want once", broken.name, got)
			}
		}
		os.Remove(cfg.Key)
		time.Sleep(time.Minute)
		if got := logs.count("no such file"); got != 1 || c.current.Load() != first {
			t.Errorf("missing file: logged %d times, want once", got)
		}

		second := ca.issue(t, "spiffe://ringmod/node/n1")
		write(t, cfg, second, ca.bundle(t))
		time.Sleep(reload.WatchInterval)
		synctest.Wait()
		if c.current.Load() == first || logs.count("certificates reloaded") != 1 {
			t.Error("new files are not in use after 5s, or the reload was not logged")
		}
		// No error may be logged if a reload finds the new certificate but still the old key.
		third := ca.issue(t, "spiffe://ringmod/node/n1")
		write(t, cfg, pair{third.cert, second.key}, ca.bundle(t))
		time.Sleep(reload.WatchInterval)
		synctest.Wait()
		write(t, cfg, third, ca.bundle(t))
		time.Sleep(reload.WatchInterval)
		synctest.Wait()
		if logs.count("level=ERROR") != 4 || logs.count("certificates reloaded") != 2 {
			t.Error("files that were being replaced were reported as invalid")
		}
		if t.Failed() {
			t.Log(logs)
		}
	})
}

func TestCertificateExpiryLogsOneWarningBeforeAndOneErrorAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t, "ringmod")
		short := ca.forge(t, nil, "spiffe://ringmod/node/n1") // valid from an hour ago until an hour from now
		c, logs := startCredentials(t, files(t, short, ca.bundle(t)))
		for _, step := range []struct {
			sleep         time.Duration
			warns, errors int
		}{{47 * time.Minute, 0, 0}, {2 * time.Minute, 1, 0}, {10 * time.Minute, 1, 0}, {2 * time.Minute, 1, 1}, {time.Hour, 1, 1}} {
			time.Sleep(step.sleep)
			if w, e := logs.count("level=WARN"), logs.count("level=ERROR"); w != step.warns || e != step.errors {
				t.Fatalf("%d warnings and %d errors, want %d and %d:\n%s", w, e, step.warns, step.errors, logs)
			}
		}
		if c.Self().ID != "n1" {
			t.Error("Self lost the identity when the certificate expired")
		}
	})
}

// Status must reflect a reload that replaces the certificate with one from another CA.
func TestStatusReportsTheCertificateAndCAInUse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		before, after := newCA(t, "ringmod"), newCA(t, "ringmod")
		until := func(end time.Time) func(*x509.Certificate) {
			return func(c *x509.Certificate) { c.NotAfter = end }
		}
		soon, late := time.Now().Add(time.Hour).Truncate(time.Second), time.Now().Add(48*time.Hour).Truncate(time.Second)
		cfg := files(t, before.forge(t, until(soon), "spiffe://ringmod/node/n1"), append(before.bundle(t), after.bundle(t)...))
		c, _ := startCredentials(t, cfg)
		check := func(member time.Time, authority *CA) {
			t.Helper()
			var got []string
			for _, s := range c.Status() {
				if s.GetUse() != "authority" || s.GetInUse() {
					got = append(got, s.GetUse(), s.GetFile(), s.GetNotAfter().AsTime().String())
				}
			}
			want := []string{"member", cfg.Cert, member.UTC().String(), "authority", cfg.CA, authority.Expires().UTC().String()}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		check(soon, before)
		time.Sleep(time.Minute)
		after = newCA(t, "ringmod")
		write(t, cfg, after.forge(t, until(late), "spiffe://ringmod/node/n1"), append(before.bundle(t), after.bundle(t)...))
		time.Sleep(reload.WatchInterval + time.Second)
		check(late, after)
		if got := (*Credentials)(nil).Status(); got != nil {
			t.Errorf("without certificates: got %v", got)
		}
	})
}

func TestCASurvivesAPEMRoundTrip(t *testing.T) {
	t.Parallel()
	ca := newCA(t, "ringmod")
	cert, key, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	again, err := ReadCA("ca.pem", cert, "ca-key.pem", key)
	if err != nil || again.Cluster() != "ringmod" || !again.Expires().Equal(ca.Expires()) {
		t.Fatalf("got %+v, %v", again, err)
	}
	// The original CA file must accept certificates issued by the parsed copy.
	open(t, files(t, again.issue(t, "spiffe://ringmod/node/n1"), ca.bundle(t)))
	leaf := ca.issue(t, "spiffe://ringmod/node/n1")
	for _, wrong := range []pair{leaf, {cert, leaf.key}, {key, cert}, {}} {
		if _, err := ReadCA("ca.pem", wrong.cert, "ca-key.pem", wrong.key); err == nil {
			t.Error("ReadCA accepted an invalid CA")
		}
	}
	if _, _, err := ca.Issue(Identity{"ringmod", Node, "a/b"}); err == nil {
		t.Error("issued a certificate for an invalid ID")
	}
	if _, err := NewCA("no cluster"); err == nil {
		t.Error("created a CA for an invalid cluster name")
	}
}

func TestIncompleteCertificateFlagsDoNotTurnMutualTLSOff(t *testing.T) {
	t.Parallel()
	for _, names := range [][3]string{{"cert", "", ""}, {"", "key", ""}, {"", "", "ca"}, {"", "key", "ca"}} {
		if _, err := CheckFiles(names[0], names[1], names[2]); err == nil {
			t.Errorf("%q is accepted", names)
		}
	}
}
