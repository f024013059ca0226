package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const downloadModule = "go mod download example.com/m@v1.0.0"

func TestAdviceOnGoSettingsEndsTheProblemAndKeepsTheRest(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	p := systest.ServeVerifying(t, fake, t.TempDir())
	withRules := systest.ServeVerifying(t, fake, t.TempDir(), "--rules", adviceFile(t, "rules:\n- modules: denied.test\n  deny: Not approved.\n"))
	withPrivate := systest.ServeVerifying(t, fake, t.TempDir(), "--private", "example.com", "--private-upstream", fake.URL)
	open := func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL(),
			"GW="+p.URL(), "ADDR="+p.HTTP, "RULES="+withRules.URL(), "PRIVATE="+withPrivate.URL(), "OTHER="+fake.URL, "DOWN=http://"+reserve.Address(t))
	}
	proxy := func(list string) map[string]string { return map[string]string{"GOPROXY": list} }
	private := func(list string) map[string]string {
		return map[string]string{"GOPRIVATE": list, "GONOPROXY": list, "GONOSUMDB": list}
	}
	const narrower = `(GO[A-Z]+): .* replace it with narrower patterns`
	followAll(t, open, []adviceCase{
		{
			name: "GOPROXY off", setup: "go env -w GOPROXY=off", problem: "allows no downloads",
			changes: proxy("$GW"), check: downloadModule,
		},
		{
			name: "GOPROXY with https for an HTTP port", setup: "go env -w GOPROXY=https://$ADDR/-/age/0,direct",
			problem: "uses HTTP, not HTTPS", changes: proxy("$GW/-/age/0,direct"), check: downloadModule,
		},
		{
			name: "GOPROXY without a scheme in the environment", setup: "export GOPROXY=$ADDR",
			problem: "uses HTTP, not HTTPS", changes: proxy("$GW"), check: downloadModule,
		},
		{name: "GOPROXY with a pipe", setup: `go env -w "GOPROXY=$GW|direct"`, problem: "on any error", changes: proxy("$GW,direct")},
		{name: "GOPROXY with another proxy first", setup: "go env -w GOPROXY=$OTHER,$GW,direct", problem: "is listed before", changes: proxy("$GW,$OTHER,direct")},
		{
			name: "GOPROXY with another proxy first and a pipe", setup: `go env -w "GOPROXY=$OTHER,$GW|direct"`,
			problem: "is listed before|on any error", changes: proxy("$GW,$OTHER,direct"),
		},
		{
			name: "GOPROXY with another proxy before two gateways", setup: `go env -w "GOPROXY=$OTHER,$GW|$GW/,direct"`,
			problem: "is listed before", changes: proxy("$GW|$GW/,$OTHER,direct"),
		},
		{
			name: "GOPROXY with another proxy before the rules", setup: "go env -w GOPROXY=$OTHER,$RULES,direct",
			problem: "is listed before|do not apply", changes: proxy("$RULES,$OTHER,direct"),
		},
		{name: "GOPROXY with a pipe after the rules", setup: `go env -w "GOPROXY=$RULES|direct"`, problem: "refused versions", changes: proxy("$RULES,direct")},
		{name: "GOPROXY with a gateway that is down", setup: "go env -w GOPROXY=$DOWN,$GW", problem: "is unreachable", changes: proxy("$GW"), check: downloadModule},

		// Unlike 127.0.0.1, the address 0.0.0.0 is not exempt from HTTP proxies, although it also reaches this machine.
		{
			name: "HTTP_PROXY", setup: "go env -w GOPROXY=http://0.0.0.0:${ADDR#*:}; export NO_PROXY=corp.test", problem: "go through an HTTP proxy",
			check: `test "$NO_PROXY" = corp.test,0.0.0.0; ` + downloadModule,
		},
		{
			name: "HTTP_PROXY with no_proxy in lowercase", setup: "go env -w GOPROXY=http://0.0.0.0:${ADDR#*:}; unset NO_PROXY; export no_proxy=corp.test", problem: "go through an HTTP proxy",
			check: `test "${NO_PROXY:-$no_proxy}" = corp.test,0.0.0.0; ` + downloadModule,
		},

		{
			name: "GOPRIVATE for a module of the gateway", setup: "go env -w GOPROXY=$PRIVATE GOPRIVATE=example.com", problem: "bypass the gateway",
			advice: `run '(ringmod doctor) MODULE'`, script: `eval "$$($1 example.com/m | grep '^ ')"`, changes: map[string]string{"GONOPROXY": "none"}, check: downloadModule,
		},
		{
			name: "GOPRIVATE for all", setup: "go env -w 'GOPRIVATE=*'", problem: "public modules",
			advice: narrower, script: "go env -w $1=corp.test", changes: private("corp.test"), check: downloadModule,
		},
		{
			name: "GOPRIVATE with a public host in the environment", setup: "export GOPRIVATE=github.com,corp.test", problem: "public modules",
			advice: narrower, script: "export $1=github.com/acme,corp.test", changes: private("github.com/acme,corp.test"),
		},
		{
			name: "GOPRIVATE for all with GONOPROXY none", setup: "go env -w 'GOPRIVATE=*' GONOPROXY=none", problem: "public modules",
			advice: narrower, script: "go env -w $1=corp.test", changes: map[string]string{"GOPRIVATE": "corp.test", "GONOSUMDB": "corp.test"},
		},
		{
			name: "GONOPROXY with a public host", setup: "go env -w GONOPROXY=corp.test,github.com", problem: "public modules",
			advice: narrower, script: "go env -w $1=corp.test", changes: map[string]string{"GONOPROXY": "corp.test"},
		},
		{
			name: "GONOPROXY for the given module and another", setup: "go env -w GOPROXY=$PRIVATE GOPRIVATE=example.com,corp.test", command: "ringmod doctor example.com/m",
			problem: "matches GONOPROXY", changes: map[string]string{"GONOPROXY": "corp.test"}, check: downloadModule,
		},
		{
			name: "GONOPROXY for the given module without a gateway", setup: "go env -w GOPROXY=direct GOPRIVATE=example.com", command: "ringmod doctor example.com/m",
			problem: "does not include a gateway", changes: proxy("$GW"),
		},

		{name: "GOSUMDB off", setup: "go env -w GOSUMDB=off", problem: "set to off", changes: map[string]string{"GOSUMDB": "sum.golang.org"}},
		{name: "GOSUMDB without a key", setup: "go env -w GOSUMDB=sum.corp.test", problem: "is neither", changes: map[string]string{"GOSUMDB": "sum.golang.org"}},
		{name: "GOSUMDB off in the environment", setup: "KEY=$(go env GOSUMDB); export KEY GOSUMDB=off", problem: "set to off", changes: map[string]string{"GOSUMDB": "$KEY"}, check: downloadModule},
		{name: "GONOSUMCHECK", setup: "export GONOSUMCHECK=1", problem: "GONOSUMCHECK:"},

		{
			name: "GOFLAGS with -insecure", setup: `go env -w 'GOFLAGS=-insecure "-ldflags=-s -w"'`, problem: "GOFLAGS:",
			changes: map[string]string{"GOFLAGS": `\"-ldflags=-s -w\"`}, check: "go list -m",
		},
		{name: "GOFLAGS with -mod=vendor in the environment", setup: "export GOFLAGS=-mod=vendor", problem: "GOFLAGS:", changes: map[string]string{"GOFLAGS": ""}, check: downloadModule},
		{
			name: "GOFLAGS with a space before a value", setup: "export GOFLAGS='-trimpath -tags integration'", problem: "GOFLAGS:",
			changes: map[string]string{"GOFLAGS": "-trimpath -tags=integration"}, check: "go list -m",
		},
	})
}

func TestAdviceOnTokensAndTLSLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	cert, key := systest.Certificate(t)
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--auth-file", adviceFile(t, "developer "+adviceToken+" *\n"), "--tls-cert", cert, "--tls-key", key)
	open := func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, "https://"+p.HTTP, "ADDR="+p.HTTP, "SSL_CERT_FILE="+cert, "SECRET="+adviceToken)
	}
	const (
		addLogin   = `echo "machine $ADDR login token password $SECRET" >>~/.netrc; chmod 600 ~/.netrc; `
		otherLogin = "machine 127.0.0.1:1 login me password other"
		keepsOther = "grep -qx '" + otherLogin + "' ~/.netrc; "
	)
	followAll(t, open, []adviceCase{
		{
			name: "401 and netrc", command: downloadModule, problem: "401 Unauthorized",
			advice: `add ('.*') to (\S+),`, script: "echo $1 >>$2", check: "ringmod doctor",
		},
		{
			name: "401 and a token in GOPROXY", command: downloadModule, problem: "401 Unauthorized", advice: `or set (GOPROXY=\S+)`, script: "export $1",
			changes: map[string]string{"GOPROXY": "https://token:$SECRET@$ADDR"}, check: "ringmod doctor",
		},
		{
			name: "401 and an outdated netrc entry", setup: `echo "machine $ADDR login token password outdated" >~/.netrc; chmod 600 ~/.netrc`, command: downloadModule,
			problem: "401 Unauthorized", advice: `replace the token in the first '(machine \S+)' entry of (\S+),`, script: `sed -i "/$1 /s/outdated/$$SECRET/" $2`, check: "ringmod doctor",
		},
		{name: "no netrc", problem: "requires a token|other users", check: downloadModule},
		{
			name: "netrc without a final newline", setup: "printf '" + otherLogin + "' >~/.netrc; chmod 600 ~/.netrc",
			problem: "requires a token", check: keepsOther + downloadModule,
		},
		{name: "netrc with a space in its path", setup: `export NETRC="$HOME/my netrc"; touch "$NETRC"; chmod 644 "$NETRC"`, problem: "requires a token|other users", check: downloadModule},
		{name: "NETRC names a file that is yet to be created", setup: `export NETRC="$HOME/netrc"`, problem: "requires a token|NETRC:", check: downloadModule},
		{name: "NETRC names a missing file", setup: `go env -w "GOPROXY=https://token:$SECRET@$ADDR"; export NETRC="$HOME/netrc"`, problem: "NETRC:", check: downloadModule},
		{
			name: "netrc without the port", setup: `printf '` + otherLogin + `\nmachine 127.0.0.1\nlogin token\npassword %s\n' $SECRET >~/.netrc; chmod 600 ~/.netrc`,
			problem: "include the port", check: keepsOther + downloadModule,
		},
		{name: "netrc that others can read", setup: addLogin + "chmod 644 ~/.netrc", problem: "other users", check: downloadModule},
		{name: "GOAUTH off", setup: addLogin + "go env -w GOAUTH=off", problem: "GOAUTH:", changes: map[string]string{"GOAUTH": "netrc"}, check: downloadModule},
		{
			name: "GOAUTH without netrc", setup: addLogin + "go env -w GOAUTH=true", problem: "GOAUTH provides none",
			advice: `append '(.*)' to (\w+)`, script: `go env -w "$2=$$(go env $2)$1"`, changes: map[string]string{"GOAUTH": "true; netrc"}, check: downloadModule,
		},
		{name: "unknown CA", setup: addLogin + "cp $SSL_CERT_FILE ca.pem; unset SSL_CERT_FILE", problem: "does not trust", check: "cd /; " + downloadModule},
		{
			name: "http for an HTTPS port", setup: addLogin + "go env -w GOPROXY=http://$ADDR", command: downloadModule, problem: "requires HTTPS",
			advice: `run: (.*)`, changes: map[string]string{"GOPROXY": "https://$ADDR"},
		},
		{
			name: "http for an HTTPS port in a longer GOPROXY", setup: addLogin + "export GOPROXY=http://$ADDR/-/age/0,direct", command: downloadModule, problem: "requires HTTPS",
			advice: `use '(ringmod doctor)'`, script: `eval "$$($1 | grep '^    ')"`, changes: map[string]string{"GOPROXY": "https://$ADDR/-/age/0,direct"},
		},
	})
}

func TestAdviceOnSigningInLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	fake, issuer := upstreamtest.New(t, systest.FourVersions()...), oidctest.Start(t)
	issuer.SetPerson(oidctest.Claims{"groups": []string{"go"}})
	cert, key := systest.Certificate(t)
	tokens := adviceFile(t, "sign-in oidc:"+issuer.URL+" client=cli\ndev oidc:"+issuer.URL+" * group=go\n")
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--auth-file", tokens, "--tls-cert", cert, "--tls-key", key)
	gateway := "https://" + p.HTTP
	expired := issuer.Token(oidctest.Claims{"aud": "cli", "groups": []string{"go"}, "iat": time.Now().Add(-2 * time.Hour).Unix(), "exp": time.Now().Add(-time.Hour).Unix()})
	open := func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, gateway+",direct", "GW="+gateway, "SSL_CERT_FILE="+cert, "EXPIRED="+expired)
	}
	const signIn = `ringmod login $GW; `
	helper := map[string]string{"GOAUTH": "$(command -v ringmod) auth --gateway $GW; netrc"}
	followAll(t, open, []adviceCase{
		{name: "401", command: downloadModule, problem: "401 Unauthorized", advice: `run '(ringmod login \S+)'`, changes: helper, check: "ringmod doctor"},
		{name: "doctor", problem: "requires you to sign in", advice: `(ringmod login \S+)`, changes: helper, check: downloadModule},
		{
			name: "login with settings in the environment", setup: "export GOAUTH=netrc RINGMOD_TOKEN=outdated", command: "ringmod login $GW", problem: "warning:",
			advice: `(unset \w+)`, changes: helper, check: downloadModule,
		},
		{name: "an outdated token in the environment", setup: signIn + "export RINGMOD_TOKEN=outdated", problem: "takes precedence", check: downloadModule},
		{
			name: "a netrc entry beside the sign-in", setup: signIn + `echo "machine ${GW#https://} login token password outdated" >~/.netrc; chmod 600 ~/.netrc`,
			problem: "instead of 'ringmod auth'", advice: `(ringmod login \S+)`, check: downloadModule,
			changes: map[string]string{"GOAUTH": "$(command -v ringmod) auth --gateway $GW; $(command -v ringmod) auth --netrc-once"},
		},
		{
			name: "a damaged sign-in", setup: signIn + `for file in $(grep -rl refresh "$HOME"/.config/ringmod); do echo damaged >$file; done`,
			command: "ringmod auth --gateway $GW", problem: "is damaged", advice: `run '(ringmod login[^']*)'`, check: downloadModule,
		},
		{
			name: "the helper without a sign-in", setup: `ringmod login $GW --print >printed; eval "$(grep '^  go ' printed)"; ringmod logout $GW`,
			command: "ringmod auth --gateway $GW", problem: "found no token", advice: `run '(ringmod login[^']*)'`, check: downloadModule,
		},
		{
			name: "an expired ID token", setup: `go env -w "GOPROXY=https://token:$EXPIRED@${GW#https://}"`, command: downloadModule,
			problem: "401 Unauthorized", advice: `run '(ringmod login[^']*)'`,
			changes: map[string]string{"GOAUTH": helper["GOAUTH"], "GOPROXY": "$GW"},
		},
	})
}

func TestAdviceOnTheCertificatesNameLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	cert, key := systest.CertificateFor(t, "localhost")
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--tls-cert", cert, "--tls-key", key)
	newTerminal(t, fake, "https://"+p.HTTP+",direct", "ADDR="+p.HTTP, "SSL_CERT_FILE="+cert).follow(adviceCase{
		problem: "is valid for localhost", changes: map[string]string{"GOPROXY": "https://localhost:${ADDR#*:},direct"}, check: downloadModule,
	})
}

func TestDoctorSendsNoNameInGONOPROXYUpstream(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--private", "example.com/team", "--private-upstream", "off")
	out := newTerminal(t, fake, p.URL(), "GOPRIVATE=example.com").must("ringmod doctor; ringmod doctor example.com/m; ringmod doctor example.com/team/lib")
	if regexp.MustCompile(doctorFixes).MatchString(out) {
		t.Errorf("the gateway would send some of example.com upstream, but doctor advises a change:\n%s", out)
	}
	if got := fake.Requests(); slices.ContainsFunc(got, func(request string) bool { return strings.Contains(request, "example.com/") }) {
		t.Errorf("the upstream got %q", got)
	}
}

func TestAdviceOnAPrivateChecksumKeepsTheOtherPatterns(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--private", "example.com", "--private-upstream", fake.URL)
	const saved, problem = "go env -w GONOSUMDB=saved.test", "matches --private"
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return newTerminal(t, fake, p.URL())
	}, []adviceCase{
		{name: "saved", setup: saved, command: downloadModule, problem: problem, advice: `run: (go env .*)`, changes: map[string]string{"GONOSUMDB": "example.com,saved.test"}},
		{
			name: "in the environment", setup: saved + "; export GONOSUMDB=corp.test", command: downloadModule, problem: problem,
			advice: `if your environment sets (GONOSUMDB), add (\S+) there`, script: "export $1=$$$1,$2",
			changes: map[string]string{"GONOSUMDB": "corp.test,example.com"}, check: `test "$(GONOSUMDB= go env GONOSUMDB)" = saved.test`,
		},
	})
}
