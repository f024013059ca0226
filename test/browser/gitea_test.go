//go:build linux && gitea

package browser

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/giteatest"
	"github.com/ringmod/ringmod/test/internal/systest"
)

var giteaBinary = flag.String("gitea", "", "path of the Gitea binary")

const openSourceModule = "example.com/open"

func TestGiteaSignInWith200GroupsSurvivesGatewayLossKeyRotationAndAnOutage(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	o.signIn()
	o.wantDownloads(companyModule, openSourceModule)

	t.Log("The near gateway is lost.")
	o.cluster.Member("near").Kill()
	o.wantDownloads(companyModule, openSourceModule)
	o.cluster.Restart("near").WaitReady(timeout)

	t.Log("The cluster keys are rotated.")
	token := o.ringmod("auth", "--gateway", o.urls["near"], "--print-token", "--read-only")
	for range 3 { // trust the new keys, use them, and drop the old ones
		o.retry(func(string) bool { return true }, "rotate", o.keys)
		o.wantDownloads(companyModule, openSourceModule)
	}
	o.retry(func(out string) bool { return strings.Contains(out, "key: generation 2") }, "status", "--verbose", o.key("operator"))
	o.wantDownloads(companyModule, openSourceModule)
	for _, gateway := range o.urls {
		proxy := strings.Replace(gateway, "://", "://token:"+strings.TrimSpace(token)+"@", 1)
		harness.NewGo(t, "GOPROXY="+proxy, "GOSUMDB=off", "SSL_CERT_FILE="+o.cert).Must("mod", "download", companyModule+"@v1.0.0")
	}

	t.Log("The provider hangs.")
	o.must(o.gitea.Process.Signal(syscall.SIGSTOP))
	systest.EventuallyWithin(t, 4*time.Minute, "the token to expire", func() bool {
		time.Sleep(5 * time.Second) // each attempt starts processes
		o.wantDownloads(openSourceModule)
		out, err := o.goCommand.Run("mod", "download", companyModule+"@v1.0.0")
		return err != nil && strings.Contains(out, "401 Unauthorized")
	})
	o.wantDownloads(openSourceModule)
	o.cluster.Member("near").Kill()
	o.wantDownloads(openSourceModule)

	t.Log("The provider is back.")
	o.must(o.gitea.Process.Signal(syscall.SIGCONT))
	o.wantDownloads(companyModule, openSourceModule)
}

// office has Gitea, a node, the gateways near and far behind nginx with its default buffers, and a developer's go command.
type office struct {
	t          *testing.T
	gitea      *giteatest.Server
	cluster    *harness.Cluster
	keys, cert string
	urls       map[string]string // by gateway
	goCommand  *harness.Go
}

func newOffice(t *testing.T) *office {
	t.Helper()
	dir := t.TempDir()
	cert, key := systest.Certificate(t)
	public := upstreamtest.New(t, upstreamtest.Module{Path: openSourceModule, Version: "v1.0.0"})
	private := upstreamtest.New(t, upstreamtest.Module{Path: companyModule, Version: "v1.0.0"})
	o := &office{
		t: t, gitea: giteatest.New(t), keys: filepath.Join(dir, "keys"), cert: cert, urls: map[string]string{},
		goCommand: systest.NewGo(t, public, "", "GOENV="+filepath.Join(dir, "goenv"), "GOSUMDB=off", "SSL_CERT_FILE="+cert, "BROWSER=true"),
		cluster:   harness.NewCluster(t, "--insecure=false", "--cluster", "office", "--upstream", public.URL, "--private", "git.example.com"),
	}
	o.ringmod("init", o.keys, "--cluster", "office")
	node := o.cluster.StartNode(harness.Spec{Name: "n1", Flags: []string{o.key("node"), "--private-upstream", private.URL}})
	var servers, front string
	for _, name := range []string{"near", "far"} {
		front = reserve.Address(t)
		o.urls[name] = "https://" + front
		flags := []string{o.key("gateway"), "--join", node.GRPC, "--upstream", "off", "--http-addr", reserve.Address(t), "--public-url", o.urls[name]}
		gateway := o.cluster.StartGateway(harness.Spec{Name: name, ViewFrom: []string{}, Flags: flags})
		gateway.WaitReady(timeout)
		servers += fmt.Sprintf("server { listen %s ssl; ssl_certificate %s; ssl_certificate_key %s; location / { proxy_pass %s; } }\n", front, cert, key, gateway.URL())
	}
	o.startNginx(servers, front)
	tokens := filepath.Join(dir, "tokens")
	o.must(os.WriteFile(tokens, []byte(o.startGitea()), 0o600))
	o.ringmod("settings", "apply", "--auth-file", tokens, "--gateways", o.urls["near"]+","+o.urls["far"], "--addr", node.GRPC, o.key("operator"))
	return o
}

func (o *office) startNginx(servers, addr string) {
	nginx, err := systest.LookForServer("nginx")
	o.must(err)
	dir := o.t.TempDir()
	config := strings.NewReplacer("DIR", dir, "PIECE", servers).Replace(systest.NginxConfig)
	if os.Geteuid() == 0 { // the workers buffer the ID token in dir
		config = "user root;\n" + config
	}
	o.must(os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600))
	systest.StartProxy(o.t, addr, nginx, "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf"))
}

// startGitea starts a provider with short-lived ID tokens and rotating refresh tokens, and returns the token file for it.
func (o *office) startGitea() string {
	issuer := "http://" + o.gitea.Addr
	o.gitea.Start(*giteaBinary, "ROOT_URL = "+issuer+"/\nDISABLE_SSH = true\n[oauth2]\nACCESS_TOKEN_EXPIRATION_TIME = 15\nINVALIDATE_REFRESH_TOKENS = true\n")
	var group string
	for range 100 { // each gives its owner two groups, with names as long as UUIDs
		group = "department" + strings.ToLower(rand.Text())
		o.gitea.API(http.MethodPost, "/orgs", fmt.Sprintf(`{"username": %q}`, group))
	}
	register := func(name, redirect string) string {
		var client struct {
			ID string `json:"client_id"`
		}
		request := fmt.Sprintf(`{"name": %q, "redirect_uris": [%q], "confidential_client": false}`, name, redirect)
		o.must(json.Unmarshal([]byte(o.gitea.API(http.MethodPost, "/user/applications/oauth2", request)), &client))
		return client.ID
	}
	return fmt.Sprintf("sign-in oidc:%s client=%s web-client=%s read-only-lifetime=1h\ndev oidc:%[1]s * group=%[4]s\n",
		issuer, register("cli", "http://127.0.0.1/callback"), register("web", o.urls["near"]+"/-/sign-in/callback"), group)
}

// signIn runs 'ringmod login', and then signs in to the web UI.
func (o *office) signIn() {
	b := newTab(o.t, o.urls["near"])
	o.t.Cleanup(func() { b.takeFindings() }) // the provider's pages are foreign
	call(b, security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true})
	login := startProgram(o.t, o.goCommand.Env, harness.Binary(o.t), "login", o.urls["near"])
	b.load("opening the provider", http.StatusOK, chromedp.Navigate(login.await(`^  (http\S+)$`)[1]))
	b.fill("user_name", giteatest.Login)
	b.fill("password", giteatest.Password)
	b.follow("form button", "Sign In")
	b.follow("button", "Authorize")
	login.await(`^Saved `)
	if got := strings.TrimSpace(o.goCommand.Must("env", "GONOSUMDB")); got != "git.example.com" {
		o.t.Errorf("GONOSUMDB is %q", got)
	}
	if got, want := strings.TrimSpace(o.goCommand.Must("env", "GOPROXY")), o.urls["near"]+"|"+o.urls["far"]; got != want {
		o.t.Errorf("GOPROXY is %q, want %q", got, want)
	}
	o.wantGroups(200)

	b.open("/", http.StatusOK)
	b.follow("a", "Sign in")
	b.follow("button", "Authorize")
	b.wantText("main", "ringmod login "+o.urls["near"])
	b.open("/-/search", http.StatusOK)
	b.wantText("header", "dev:author@example.com")
}

// wantGroups checks the number of groups in the stored ID token.
func (o *office) wantGroups(want int) {
	files, _ := filepath.Glob(filepath.Join(filepath.Dir(o.goCommand.Dir), ".config/ringmod/accounts/*.json"))
	if len(files) != 1 {
		o.t.Fatalf("got the accounts %v, want one", files)
	}
	data, err := os.ReadFile(files[0])
	o.must(err)
	var account struct {
		IDToken string `json:"id_token"`
		Token   string `json:"sign_in_token"`
	}
	o.must(json.Unmarshal(data, &account))
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(account.IDToken, ".")[1])
	o.must(err)
	var claims struct{ Groups []string }
	o.must(json.Unmarshal(payload, &claims))
	if len(claims.Groups) != want {
		o.t.Errorf("the ID token has %d groups, want %d", len(claims.Groups), want)
	}
	o.t.Logf("The ID token has %d bytes, and the sign-in token %d.", len(account.IDToken), len(account.Token))
}

// wantDownloads downloads modules into an empty module cache.
func (o *office) wantDownloads(modules ...string) {
	o.t.Helper()
	o.goCommand.Must("clean", "-modcache")
	start := time.Now()
	for _, module := range modules {
		o.goCommand.Must("mod", "download", module+"@v1.0.0")
	}
	o.t.Logf("Downloaded %v in %v.", modules, time.Since(start).Round(time.Millisecond))
}

func (o *office) key(role string) string {
	return "--cluster-key-file=" + filepath.Join(o.keys, role+".key")
}

func (o *office) ringmod(args ...string) string {
	o.t.Helper()
	status, stdout, stderr := harness.Run(o.t, o.goCommand.Env, args...)
	if status != 0 {
		o.t.Fatalf("ringmod %s exited with status %d: %s%s", args[0], status, stdout, stderr)
	}
	return stdout
}

// retry repeats an admin command until it succeeds with an output that done accepts.
func (o *office) retry(done func(stdout string) bool, args ...string) {
	o.t.Helper()
	args = slices.Concat(args, []string{"--addr", o.cluster.Member("n1").GRPC})
	systest.Within(o.t, 2*time.Minute, "ringmod "+args[0], func() error {
		status, stdout, stderr := harness.Run(o.t, nil, args...)
		if status == 0 && done(stdout) {
			return nil
		}
		time.Sleep(time.Second) // each attempt starts a process
		return fmt.Errorf("status %d: %s%s", status, stdout, stderr)
	})
}

func (o *office) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}
