package browser

import (
	"bufio"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const companyModule = "git.example.com/lib"

// company is npm's oidc-provider, and two gateways behind a load balancer that alternates between them.
type company struct {
	*httptest.Server

	t        *testing.T
	ca       string
	gateways []*harness.Process
}

func newCompany(t *testing.T) *company {
	t.Helper()
	c := &company{t: t, ca: filepath.Join(t.TempDir(), "ca.pem")}
	var requests atomic.Int64
	c.Server = httptest.NewTLSServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", c.gateways[requests.Add(1)%2].HTTP
	}})
	t.Cleanup(c.Close)
	issuer := startProgram(t, os.Environ(), "node", ".tmp/provider/provider.mjs", c.URL, "15").await(`^issuer (\S+)`)[1]
	tokens := filepath.Join(t.TempDir(), "tokens")
	for file, data := range map[string][]byte{
		c.ca:   pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate().Raw}),
		tokens: []byte("sign-in oidc:" + issuer + " client=cli web-client=web web-secret=test-secret\ndev oidc:" + issuer + " * group=go admin\n"),
	} {
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	fake := upstreamtest.New(t, upstreamtest.Module{Path: companyModule, Version: "v1.0.0"})
	cluster := harness.NewCluster(t, "--upstream", upstreamtest.New(t).URL, "--sumdb", "off", "--private", "git.example.com")
	cluster.StartNode(harness.Spec{Name: "n1", Flags: []string{"--private-upstream", fake.URL}})
	for _, id := range []string{"g1", "g2"} {
		c.gateways = append(c.gateways, cluster.StartGateway(harness.Spec{Name: id, Flags: []string{"--auth-file", tokens, "--public-url", c.URL}}))
	}
	cluster.WaitConverged()
	return c
}

// program is a process whose output a test reads as it appears.
type program struct {
	t     *testing.T
	cmd   *exec.Cmd
	lines *bufio.Scanner
}

func startProgram(t *testing.T, env []string, name string, args ...string) *program {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	out, err := cmd.StdoutPipe()
	cmd.Env, cmd.Stderr = env, cmd.Stdout
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return &program{t, cmd, bufio.NewScanner(io.TeeReader(out, t.Output()))}
}

// await returns the submatches of the next line that matches.
func (p *program) await(pattern string) []string {
	p.t.Helper()
	defer time.AfterFunc(timeout, func() { _ = p.cmd.Process.Kill() }).Stop()
	for p.lines.Scan() {
		if match := regexp.MustCompile(pattern).FindStringSubmatch(p.lines.Text()); match != nil {
			return match
		}
	}
	p.t.Fatalf("%s printed no line that matches %s", p.cmd, pattern)
	return nil
}

// workstation returns a browser, and a go command with its own home directory.
func (c *company) workstation() (*tab, *harness.Go) {
	b := newTab(c.t, c.URL)
	c.t.Cleanup(func() { b.takeFindings() }) // the provider's pages are foreign
	call(b, security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true})
	return b, harness.NewGo(c.t, "GOPROXY="+c.URL, "GOSUMDB=off", "SSL_CERT_FILE="+c.ca, "BROWSER=true")
}

// fill enters text into a field of the provider's form.
func (b *tab) fill(name, text string) {
	b.t.Helper()
	eval[string](b, `(name, text) => document.getElementsByName(name)[0].value = text`, name, text)
}

// signInAs completes the provider's forms, and checks the status of the page to which they lead.
func (b *tab) signInAs(account string, status int) {
	b.t.Helper()
	b.fill("login", account)
	b.fill("password", "any")
	b.follow("button", "Sign-in")
	b.load("consenting", status, b.pointAt("button", "Continue"))
}

func (c *company) statusWith(token string) int {
	req := httptest.NewRequestWithContext(c.t.Context(), http.MethodGet, c.URL+"/"+companyModule+"/@v/list", nil)
	req.RequestURI = ""
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
	resp, err := c.Client().Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestPersonStaysSignedInAfterTheTokenExpires(t *testing.T) {
	t.Parallel()
	const reader, download = "dev:developer@example.com", companyModule + "@v1.0.0"
	c := newCompany(t)
	b, g := c.workstation()
	b.open("/-/search", http.StatusOK)
	b.follow("a", "Sign in")
	b.signInAs("developer", http.StatusOK)
	b.wantText("header", reader)
	b.takeFindings()
	b.audit()

	login := startProgram(t, g.Env, harness.Binary(t), "login", c.URL, "--print")
	b.load("opening the provider", http.StatusOK, chromedp.Navigate(login.await(`^  (http\S+)$`)[1]))
	b.follow("button", "Continue")
	g.Env = append(g.Env, login.await(`go env -w .*'(GOAUTH=.*)'`)[1])
	g.Must("mod", "download", download)

	_, token, _ := harness.Run(t, g.Env, "auth", "--gateway", c.URL, "--print-token")
	if got := c.statusWith(token); got != http.StatusOK {
		t.Fatalf("the first token gets %d", got)
	}
	systest.EventuallyWithin(t, 2*time.Minute, "the token expires", func() bool { return c.statusWith(token) == http.StatusUnauthorized })
	g.Must("clean", "-modcache")
	g.Must("mod", "download", download)
	if _, out, errs := harness.Run(t, g.Env, "uses", companyModule, "--gateway", c.URL); !strings.Contains(out, reader) {
		t.Errorf("uses does not name the person:\n%s%s", out, errs)
	}
	b.open("/-/m/"+companyModule, http.StatusOK)
	b.follow("button", "Sign out")
	b.open("/-/m/"+companyModule, http.StatusNotFound)

	if status, _, errs := harness.Run(t, g.Env, "logout"); status != 0 || errs != "" {
		t.Errorf("logout: status %d, %s", status, errs)
	}
	g.Must("clean", "-modcache")
	if out, err := g.Run("mod", "download", download); err == nil || !strings.Contains(out, "401") {
		t.Errorf("after logout: %v\n%s", err, out)
	}
}

func TestDeviceCodeAndWebUIAdmitOnlyTheGroup(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	for account, want := range map[string]struct {
		output string
		status int
	}{"developer": {"GOAUTH=", http.StatusOK}, "outsider": {"returned 403", http.StatusForbidden}} {
		b, g := c.workstation()
		login := startProgram(t, g.Env, harness.Binary(t), "login", c.URL, "--device", "--print")
		prompt := login.await(`^Open (\S+) .* (\S+)$`)
		b.load("opening the provider", http.StatusOK, chromedp.Navigate(prompt[1]))
		b.fill("user_code", prompt[2])
		b.follow("button", "Continue")
		b.follow("button", "Continue")
		b.signInAs(account, http.StatusOK)
		login.await(want.output)

		b.open("/", http.StatusOK)
		b.follow("a", "Sign in")
		b.load("consenting", want.status, b.pointAt("button", "Continue"))
	}
}
