package cli

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// company is a server with shared tokens that serves the private host corp.test, and a laptop that also uses other.test.
type company struct {
	*terminal

	public, private *upstreamtest.Server
}

func newCompany(t *testing.T) *company {
	t.Helper()
	c := &company{
		public:  upstreamtest.New(t, systest.FourVersions()...),
		private: upstreamtest.New(t, upstreamtest.Module{Path: "corp.test/lib", Version: "v1.0.0"}),
	}
	cert, key := systest.Certificate(t)
	p := systest.ServeVerifying(t, c.public, t.TempDir(), "--private", "corp.test", "--private-upstream", c.private.URL, "--tls-cert", cert, "--tls-key", key)
	c.terminal = newTerminal(t, c.public, c.public.URL, "GW=https://"+p.HTTP, "RINGMOD_ADDR="+p.GRPC, "SSL_CERT_FILE="+cert)
	c.must("go env -w GOPRIVATE=corp.test,other.test; ringmod token create laptop --expires 1d >token; ringmod token create ci >/dev/null")
	return c
}

func (c *company) awaitOutput(command, want string) {
	c.t.Helper()
	systest.Within(c.t, systest.Timeout, command, func() error {
		if out, err := c.run(command); err != nil || !strings.Contains(out, want) {
			return fmt.Errorf("want %q, got %w and:\n%s", want, err, out)
		}
		return nil
	})
}

func TestOneLoginSetsUpALaptopAndLogoutKeepsItsNamesPrivate(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	const tryUncached = "go mod download other.test/m@v1.0.0 || true; go mod download corp.test/absent@v1.0.0 || true"
	before := c.goSettings()
	c.must("ringmod login $GW --print --token-file token")
	if got := c.goSettings(); !maps.Equal(got, before) {
		t.Errorf("--print changed the settings to %q", got)
	}
	c.must("ringmod login $GW <token; go get example.com/m@v1.0.0 corp.test/lib@v1.0.0; " + tryUncached)
	c.must("ringmod logout; " + tryUncached)
	if got := c.goSettings(); !maps.Equal(got, before) {
		t.Errorf("logout left the settings\n%q, want\n%q", got, before)
	}
	if got := c.public.Requests(); slices.ContainsFunc(got, regexp.MustCompile(`(corp|other)\.test`).MatchString) {
		t.Errorf("the public proxy got %q", got)
	}
}

func TestDoctorAndLoginExtendTheSettingsToALaterPrivateHost(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.must("ringmod login $GW <token")
	for host, fix := range map[string]string{"a.test": `eval "$(ringmod doctor | grep '^  *go env')"`, "b.test": "ringmod login $GW </dev/null"} {
		c.must("go env -w GOPRIVATE=$(go env GOPRIVATE)," + host + "; " + fix)
		if got := c.goSettings(); !strings.Contains(got["GONOPROXY"], host) || !strings.Contains(got["GONOSUMDB"], host) {
			t.Errorf("after %s, the settings are %q", fix, got)
		}
	}
	c.must("go get corp.test/lib@v1.0.0")
}

func TestLoggingOutOfTwoClustersInEitherOrderRestoresTheSettings(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	open, before := systest.ServeVerifying(t, c.public, t.TempDir()).URL(), c.goSettings()
	for _, first := range []string{"$GW", open} {
		c.must("ringmod login $GW <token; ringmod login " + open + "; ringmod logout " + first + "; ringmod logout")
		if got := c.goSettings(); !maps.Equal(got, before) {
			t.Errorf("with %s first, the settings are\n%q, want\n%q", first, got, before)
		}
	}
}

func TestDoctorFindsARevokedTokenAlthoughPublicModulesNeedNone(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.must(`echo 'anyone - *,!corp.test' >tokens; ringmod settings apply --auth-file tokens; ringmod login $GW <token; ringmod doctor; ringmod token revoke laptop`)
	if out, err := c.run("ringmod doctor"); err == nil || !strings.Contains(out, "ringmod login") {
		t.Errorf("got %v and:\n%s", err, out)
	}
}

func TestLoginSucceedsWithAWarningIfItCannotSaveTheSettings(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.must(`export GOSUMDB="$(go env GOSUMDB)" GOENV=off; ringmod login $GW <token 2>warnings; eval "$(grep '^  export ' warnings)"; go get corp.test/lib@v1.0.0`)
}

func TestOperatorRevokesALeakedTokenAndSeesWhatItRead(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.must("ringmod login $GW <token; go get example.com/m@v1.0.0 corp.test/lib@v1.0.0")
	c.must(`ringmod token revoke "$(cat token)" --reason leaked`)
	if out, err := c.run("go mod download example.com/m@v1.1.0"); err == nil || !strings.Contains(out, "401") {
		t.Errorf("with the revoked token: %v\n%s", err, out)
	}
	if out := c.must("ringmod token list"); strings.Contains(out, "laptop") || !strings.Contains(out, "ci") {
		t.Errorf("the tokens are:\n%s", out)
	}
	c.awaitOutput("ringmod uses --reader laptop --csv", "corp.test/lib,v1.0.0,true,laptop,")
	if out := c.must("ringmod uses --reader ci --csv 2>/dev/null"); strings.Count(out, "\n") != 1 {
		t.Errorf("a token that was never used has downloaded:\n%s", out)
	}
	out, err := c.run("RINGMOD_TOKEN=$(ringmod token create other 2>/dev/null) RINGMOD_ADDR= ringmod uses --reader laptop --gateway $GW")
	if err == nil || !strings.Contains(out, "admin") {
		t.Errorf("without the admin grant: %v\n%s", err, out)
	}
	c.awaitOutput("RINGMOD_TOKEN=$(ringmod token create boss --admin 2>/dev/null) RINGMOD_ADDR= ringmod uses --reader laptop --gateway $GW corp.test", "1 version, 1 of them private")
	if out, err := c.run("RINGMOD_TOKEN=$(ringmod token create narrow --admin --modules example.org 2>/dev/null) RINGMOD_ADDR= ringmod uses --reader laptop --gateway $GW"); err == nil {
		t.Errorf("an admin who cannot read those modules got a complete result:\n%s", out)
	}

	c.public.Fault("example.com/m/@v/v1.0.0", upstreamtest.Fault{Status: http.StatusGone})
	_, _ = c.run("ringmod audit --now example.com/m") // a finding fails it
	c.awaitOutput("ringmod status --verbose", "1 named reader downloaded modules. 1 version in use is gone")
}

func TestShownTokenFileCanBeEditedAndApplied(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.must(`ringmod settings show --json | sed -n 's/.*"tokens": *"\(.*\)",*$/\1/p' | sed 's/\\n/\n/g' >shown; grep -q '^laptop sha256:' shown`)
	if out, err := c.run("grep -v '^ci ' shown >edited; ringmod settings apply --auth-file edited"); err == nil {
		t.Errorf("a file dropped a created token:\n%s", out)
	}
	c.must("ringmod settings apply --auth-file edited --force; ringmod login $GW <token; go get corp.test/lib@v1.0.0")
	if out := c.must("ringmod token list"); strings.Contains(out, "\nci ") {
		t.Errorf("the tokens are:\n%s", out)
	}
}
