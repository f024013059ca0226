package doctor_test

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/x509"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/doctor"
)

// fakeGateway simulates a ringmod gateway that serves v1.0.0 of every module. If token is not
// empty, all requests except /readyz must send it. If notReady is not empty, /readyz fails with
// that message.
func fakeGateway(token, notReady string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Status", "ringmod; hit")
		_, password, _ := r.BasicAuth()
		switch path := r.URL.Path; {
		case path == "/readyz" && notReady != "":
			http.Error(w, notReady, http.StatusServiceUnavailable)
		case path == "/readyz", path == "/people/-/sign-in/client":
		case token != "" && password != token:
			http.Error(w, "it wants a token", http.StatusUnauthorized)
		case strings.HasPrefix(path, "/html/"), path == "/example.com/html/@v/v1.0.0.mod":
			_, _ = io.WriteString(w, "<html>Sign in</html>")
		case path == "/sumdb/sum.golang.org/supported":
		case strings.HasPrefix(path, "/sumdb/sum.golang.org/lookup/corp.test/m@"):
			w.Header().Set("Ringmod-Private-Pattern", "corp.test")
			http.Error(w, "it is private", http.StatusForbidden)
		case strings.HasPrefix(path, "/sumdb/sum.golang.org/lookup/shared.test/team/m@"):
			w.Header().Set("Ringmod-Private-Pattern", "shared.test/team")
			http.Error(w, "it is private", http.StatusForbidden)
		case path == "/sumdb/sum.golang.org/lookup/github.com/acme/m@v1.0.0":
			http.Error(w, "it is private on an older gateway", http.StatusForbidden)
		case strings.Contains(path, "example.com/lib/pkg"):
			http.NotFound(w, r)
		case strings.HasSuffix(path, "example.com/lib/@v/v1.0.0.zip"):
			files := zip.NewWriter(w)
			_, _ = files.Create("example.com/lib@v1.0.0/pkg/p.go")
			_ = files.Close()
		case strings.HasSuffix(path, "/@latest"), strings.HasSuffix(path, "/v1.0.0.info"):
			_, _ = io.WriteString(w, `{"Version":"v1.0.0"}`)
		case strings.HasSuffix(path, "/v1.0.0.mod"), strings.HasSuffix(path, "/v1.0.0.zip"), strings.Contains(path, "/lookup/"):
		default:
			http.Error(w, "not found: upstream says so", http.StatusNotFound)
		}
	})
}

// testCase is a machine setup and its expected diagnosis.
type testCase struct {
	name        string
	env         map[string]string // overrides the output of 'go env'
	shell       map[string]string
	netrc       string
	mode        os.FileMode // permissions of the netrc file
	clockOffset time.Duration
	module      string
	want        []string // substrings of the output, each of which must end a line
	unwanted    string   // must not occur in the output
	fails       bool
}

func testCases() []testCase {
	const (
		secure  = "https://secure.example.com:8443"
		login   = "machine secure.example.com:8443 login token password right\n"
		ready   = " is a ringmod gateway and is ready"
		invalid = "so the go command rejects the whole list; correct or remove it"
		skipped = "from its repository; not checked"
	)
	proxy := func(list string) map[string]string { return map[string]string{"GOPROXY": list} }
	with := func(name, value string) map[string]string { return map[string]string{name: value} }
	return []testCase{
		{name: "no problems", want: []string{"ok    GOPROXY: http://open.test:8080" + ready, "ok    GOSUMDB: modules are verified through the gateway"}},
		{name: "http URL for an HTTPS port", env: proxy("http://example.com:8443,direct"), fails: true, want: []string{
			"FAIL  GOPROXY: http://example.com:8443 uses HTTPS, not HTTP\n          go env -w GOPROXY=https://example.com:8443,direct",
		}},
		{name: "https URL for an HTTP port, set in the environment", env: proxy("https://open.test:8080"), shell: with("GOPROXY", "x"), fails: true, want: []string{
			"FAIL  GOPROXY: https://open.test:8080 uses HTTP, not HTTPS\n          export GOPROXY=http://open.test:8080",
		}},
		{name: "no scheme", env: proxy("open.test:8080"), fails: true, want: []string{"          go env -w GOPROXY=http://open.test:8080"}},
		{name: "an unknown host", env: proxy("http://none.test"), fails: true, want: []string{
			"FAIL  GOPROXY: cannot resolve none.test; check the host name and your VPN connection",
		}, unwanted: "go env"},
		{name: "an unknown host before |", env: proxy("http://none.test|direct"), want: []string{
			"note  GOPROXY: cannot resolve none.test; check the host name and your VPN connection",
		}, unwanted: "go env"},
		{name: "an unknown host before a gateway", env: proxy("http://none.test,http://open.test,https://default.test"), fails: true, want: []string{
			"go env -w GOPROXY=http://open.test    # for now, if this gateway may see your private module names",
		}},
		{name: "an unknown host after a gateway", env: proxy("http://open.test,http://none.test"), module: "example.com/m", want: []string{"serves v1.0.0"}},
		{name: "a version that only the unknown host may have", env: proxy("http://open.test,http://none.test"), module: "example.com/m@v1.2.0", fails: true, want: []string{"which does not work"}},
		{name: "a token as the user name", env: proxy("https://s3cret@goproxy.io,https://s3cret@example.com|u:s3cret@secure.example.com:8443"), fails: true, want: []string{"# replace CREDENTIALS"}, unwanted: "s3cret"},
		{name: "a token in an invalid URL", env: proxy("https://u:s3cret/x@example.com"), fails: true, want: []string{invalid}, unwanted: "s3cret"},
		{name: "a single word", env: proxy("gateway"), fails: true, want: []string{invalid}, unwanted: "cannot resolve"},
		{name: "an invalid scheme after a gateway", env: proxy("http://open.test,htps://example.com"), fails: true, want: []string{invalid}},
		{name: "a proxy that returns 200 for everything", env: proxy("http://text.test"), want: []string{"is not a ringmod gateway"}, unwanted: "ok    GOSUMDB"},
		{name: "GOPROXY is off", env: proxy("off"), fails: true, want: []string{"an existing directory or direct"}},
		{name: "a missing directory", env: proxy("file:///no/such/directory"), fails: true, want: []string{"an existing directory or direct"}},
		{name: "a missing directory before direct", env: proxy("file:///no/such/directory,direct"), want: []string{"does not include a gateway"}},
		{name: "a sign-in page", env: proxy("http://open.test/html"), fails: true, want: []string{"check the URL and your credentials"}},
		{name: "a sign-in page as go.mod", module: "example.com/html", fails: true, want: []string{"check the URL and your credentials"}},
		{name: "no gateway", env: proxy("https://goproxy.io,direct"), want: []string{
			"note  GOPROXY: \"https://goproxy.io,direct\" does not include a gateway\n          go env -w GOPROXY=URL    # use the URL shown on your gateway's web page",
		}},
		{name: "default GOPROXY", env: proxy("https://default.test,direct"), want: []string{
			"note  GOPROXY: \"https://default.test,direct\" does not include a gateway\n          go env -w GOPROXY=URL    # use the URL shown on your gateway's web page",
		}},
		{name: "a public proxy first", env: proxy("https://goproxy.io,http://open.test"), want: []string{
			"note  GOPROXY: https://goproxy.io is listed before http://open.test, which is used only as a fallback\n          go env -w GOPROXY=http://open.test,https://goproxy.io",
		}},
		{name: "reordering keeps all entries", env: proxy("https://goproxy.io,https://goproxy.cn,http://open.test,direct"), want: []string{
			"          go env -w GOPROXY=http://open.test,https://goproxy.io,https://goproxy.cn,direct",
		}},
		{name: "direct first", env: proxy("direct,http://open.test"), want: []string{"          go env -w GOPROXY=URL    # use the URL shown on your gateway's web page"}},
		{name: "| between gateways", env: proxy("http://open.test|http://open.test/"), unwanted: "go env -w GOPROXY"},
		{name: "| after the gateway", env: proxy("http://open.test|direct"), want: []string{"          go env -w GOPROXY=http://open.test,direct"}},
		{name: "another web server", env: proxy("http://web.test"), want: []string{"note  GOPROXY: http://web.test is reachable, but is not a ringmod gateway"}},
		{name: "a gateway without nodes", env: proxy("http://busy.test"), want: []string{
			"note  GOPROXY: http://busy.test is reachable, but reports \"no node can be reached\"; ask its operators to run 'ringmod status'",
		}},
		{name: "an unknown authority", env: proxy("https://example.com"), fails: true, want: []string{
			`          export SSL_CERT_FILE="$PWD/ca.pem"    # get the CA certificate from the operators`,
		}},
		{name: "a certificate for another host", env: proxy("https://other.test:8443"), fails: true, want: []string{"          go env -w GOPROXY=https://example.com:8443"}},
		{name: "a clock that is far ahead", env: proxy("https://example.com"), clockOffset: 100 * 365 * 24 * time.Hour, fails: true, want: []string{"          date    # if the clock is correct, notify the operators"}},
		{name: "a clock that is ahead", clockOffset: 10 * time.Minute, want: []string{
			"note  clock: differs from the gateway's by 10m0s, which can break certificate verification\n          sudo timedatectl set-ntp true",
		}},
		{name: "a token", env: proxy(secure), netrc: login, want: []string{"ok    GOPROXY: " + secure + ready, "ok    token: " + secure + " accepts the token in NETRC"}},
		{name: "a token in the URL", env: proxy("https://u:right@secure.example.com:8443"), netrc: login, want: []string{"accepts the token in the URL in GOPROXY"}},
		{name: "a token that GOAUTH ignores", env: map[string]string{"GOPROXY": secure, "GOAUTH": "no-such-helper"}, netrc: login, fails: true, want: []string{"append '; netrc' to GOAUTH"}},
		{name: "a token after a GOAUTH command", env: map[string]string{"GOPROXY": secure, "GOAUTH": "no-such-helper; netrc"}, netrc: login, want: []string{"accepts the token in NETRC"}},
		{name: "a token that others can read", env: proxy(secure), netrc: login, mode: 0o644, want: []string{"          chmod 600 NETRC"}},
		{name: "no token", env: proxy(secure), fails: true, want: []string{
			"FAIL  token: " + secure + " requires a token, but NETRC has none for secure.example.com:8443\n" +
				"          echo 'machine secure.example.com:8443 login token password TOKEN' >> NETRC && chmod 600 NETRC",
		}},
		{name: "no sign-in", env: proxy(secure + "/people"), fails: true, unwanted: "machine", want: []string{"ringmod login " + secure + "/people"}},
		{name: "a token without the port", env: proxy(secure), netrc: strings.Replace(login, ":8443", "", 1), fails: true, want: []string{
			"FAIL  netrc: NETRC has an entry for secure.example.com, but the go command requires it to include the port\n" +
				`          sed -i.bak -E 's/machine[[:space:]]+secure\.example\.com([[:space:]]|$)/machine secure.example.com:8443\1/' NETRC`,
		}},
		{name: "a rejected token", env: proxy(secure), netrc: strings.Replace(login, "right", "old", 1), fails: true, want: []string{
			"FAIL  token: " + secure + " rejected the token for secure.example.com:8443 in NETRC; replace it with a new one from its operators",
		}},
		{name: "a GOAUTH command", env: map[string]string{"GOPROXY": secure, "GOAUTH": "no-such-helper"}, fails: true, want: []string{"run 'go mod download -x'"}},
		{name: "GOAUTH is off", env: map[string]string{"GOPROXY": secure, "GOAUTH": "off"}, netrc: login, fails: true, want: []string{"          go env -u GOAUTH"}},
		{name: "an HTTP proxy", shell: with("HTTP_PROXY", "http://proxy.test:3128"), want: []string{
			"note  HTTP_PROXY: requests to http://open.test:8080 go through an HTTP proxy, which may block or modify them\n          export NO_PROXY=open.test",
		}},
		{name: "GOPRIVATE", env: map[string]string{"GOPRIVATE": "corp.test", "GONOPROXY": "corp.test", "GONOSUMDB": "corp.test"}, want: []string{"run 'ringmod doctor MODULE'"}, unwanted: "go env"},
		{name: "GONOPROXY for all", env: with("GONOPROXY", "*"), want: []string{"note  GONOPROXY: * makes even public modules bypass the gateway" + narrow}, unwanted: "go env"},
		{name: "GONOSUMDB for all", env: with("GONOSUMDB", "*"), want: []string{"note  GONOSUMDB: * disables verification even for public modules" + narrow}, unwanted: "go env"},
		{name: "GONOSUMCHECK", shell: with("GONOSUMCHECK", "1"), want: []string{"          unset GONOSUMCHECK"}},
		{name: "no verification", env: with("GOSUMDB", "off"), want: []string{"note  GOSUMDB: set to off, so new modules are not verified\n          go env -u GOSUMDB"}},
		{name: "an unknown database", env: with("GOSUMDB", "sum.example.com"), fails: true, want: []string{"          go env -u GOSUMDB"}},
		{name: "-insecure", env: with("GOFLAGS", "-insecure -modcacherw"), fails: true, want: []string{"          go env -w GOFLAGS=-modcacherw"}},
		{name: "GOFLAGS entry without a dash", env: with("GOFLAGS", "mod=mod"), fails: true, want: []string{"          go env -u GOFLAGS"}},
		{name: "the admin port", env: proxy("http://admin.test"), fails: true, want: []string{"FAIL  GOPROXY: http://admin.test returned 400: this port is for operators"}},
		{name: "-mod=vendor", env: with("GOFLAGS", "-mod=vendor"), want: []string{"          go env -u GOFLAGS"}},
		{name: "a module", module: "example.com/m", want: []string{"ok    example.com/m: http://open.test:8080 serves v1.0.0"}},
		{name: "a package", module: "example.com/lib/pkg", want: []string{"ok    example.com/lib: http://open.test:8080 serves v1.0.0"}},
		{name: "a missing package", module: "example.com/lib/pkg2", fails: true, want: []string{"404 page not found"}},
		{name: "a missing version", module: "example.com/m@v1.2.0", fails: true, want: []string{
			"FAIL  example.com/m@v1.2.0: http://open.test:8080 returned 404: not found: upstream says so",
		}},
		{name: "a version that direct may have", env: proxy("http://open.test,direct"), module: "example.com/m@v1.2.0", want: []string{
			"note  example.com/m@v1.2.0: http://open.test: not found: upstream says so; the go command falls back to the next GOPROXY entry",
		}},
		{name: "a second private host", env: with("GONOSUMDB", "other.test"), module: "corp.test/m@v1.0.0", fails: true, want: []string{"GONOSUMDB=other.test,corp.test"}},
		{
			name: "GONOSUMDB for a public host", env: with("GONOSUMDB", "corp.test,github.com"),
			want: []string{"note  GONOSUMDB: github.com disables verification even for public modules" + narrow}, unwanted: "go env",
		},
		{name: "a private module on a public host", env: with("GONOSUMDB", "a.test"), module: "github.com/acme/m@v1.0.0", fails: true, want: []string{"go env -w GONOSUMDB=a.test,github.com/acme/m"}},
		{name: "a private module that is not in GONOSUMDB", module: "corp.test/m@v1.0.0", fails: true, want: []string{"          go env -w GONOSUMDB=corp.test"}},
		{name: "a module that bypasses the gateway", env: with("GONOPROXY", "corp.test"), module: "corp.test/m", want: []string{
			"note  corp.test/m: matches GONOPROXY (corp.test), so it is fetched directly from its repository; not checked\n          go env -w GONOPROXY=none",
		}},
		{name: "a module that bypasses the gateway, and another pattern", env: with("GONOPROXY", "other.test,corp.test/*"), module: "corp.test/m", want: []string{"GONOPROXY=other.test"}},
		{name: "a bypassing module that is public on the gateway", env: with("GONOPROXY", "other.test"), module: "other.test/m", want: []string{skipped}, unwanted: "go env"},
		{name: "a pattern that is broader than the gateway's", env: with("GONOPROXY", "shared.test"), module: "shared.test/team/m", want: []string{skipped}, unwanted: "go env"},
		{name: "a module that bypasses another proxy", env: map[string]string{"GOPROXY": "http://web.test", "GONOPROXY": "corp.test"}, module: "corp.test/m", want: []string{skipped}, unwanted: "GONOPROXY="},
		{
			name: "a module that bypasses a gateway and a public proxy", env: map[string]string{"GOPROXY": "http://open.test,https://goproxy.io", "GONOPROXY": "corp.test"},
			module: "corp.test/m", want: []string{skipped}, unwanted: "GONOPROXY=",
		},
		{name: "an invalid module path", module: "not a module", fails: true, want: []string{"ok    GOPROXY: http://open.test:8080" + ready}},
	}
}

// A custom dialer maps host names to local test servers. For example, open.test uses HTTP,
// example.com uses HTTPS, and secure.example.com uses HTTPS and requires a token.
const narrow = "; replace it with narrower patterns that cover all your private modules"

func TestExamineDiagnosesSetupAndSuggestsFixes(t *testing.T) {
	t.Parallel()
	servers := map[string]*httptest.Server{
		"open.test": httptest.NewServer(fakeGateway("", "")), "busy.test": httptest.NewServer(fakeGateway("", "no node can be reached")),
		"secure.example.com": httptest.NewTLSServer(fakeGateway("right", "")), "example.com": httptest.NewTLSServer(fakeGateway("", "")),
		"text.test": httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})),
		"web.test":  httptest.NewServer(http.NotFoundHandler()), "admin.test": httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Cache-Status", "ringmod; fwd=bypass")
			http.Error(w, "this port is for operators", http.StatusBadRequest)
		})),
	}
	roots := x509.NewCertPool()
	for _, s := range servers {
		t.Cleanup(s.Close)
		if s.Certificate() != nil {
			roots.AddCert(s.Certificate())
		}
	}
	servers["other.test"], servers["proxy.test"] = servers["example.com"], servers["open.test"]
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		host, _, _ := net.SplitHostPort(addr)
		if s := servers[host]; s != nil {
			return new(net.Dialer).DialContext(ctx, "tcp", s.Listener.Addr().String())
		}
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	for _, tt := range testCases() {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			m := &doctor.Machine{
				GoEnv: map[string]string{"GOPROXY": "http://open.test:8080", "GOSUMDB": "sum.golang.org"}, DefaultProxy: "https://default.test,direct", Getenv: func(name string) string { return tt.shell[name] },
				Netrc: filepath.Join(t.TempDir(), "netrc"), Dial: dial, Now: func() time.Time { return time.Now().Add(tt.clockOffset) }, Roots: roots,
			}
			maps.Copy(m.GoEnv, tt.env)
			if tt.name == "an unknown authority" {
				m.Roots = x509.NewCertPool()
			}
			if tt.netrc != "" {
				if err := os.WriteFile(m.Netrc, []byte(tt.netrc), max(tt.mode, 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			var out bytes.Buffer
			fails := doctor.Print(&out, doctor.Examine(t.Context(), m, tt.module))
			got := strings.ReplaceAll(out.String(), m.Netrc, "NETRC")
			if tt.unwanted != "" && strings.Contains(got, tt.unwanted) {
				t.Errorf("the output contains %q:\n%s", tt.unwanted, got)
			}
			for _, want := range tt.want {
				if !strings.Contains(got, want+"\n") || fails != tt.fails {
					t.Errorf("failing = %v, want %v and the line\n%s\ngot\n%s", fails, tt.fails, want, got)
				}
			}
		})
	}
}
