package deploy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The test runs the reverse proxy configurations of docs/deploy/networking.md in front of a gateway.
// It then downloads with the URL and credentials of the module proxy that ringmod replaces.
func TestDocumentedReverseProxiesKeepOldURLsWorking(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/deploy/networking.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, proxy := range []struct {
		title, program string
		config         string // complete configuration; PIECE stands for the documented block
		args           []string
	}{
		{"nginx", "nginx", systest.NginxConfig, []string{"-e", "stderr", "-c"}},
		{"HAProxy", "haproxy", "PIECE", []string{"-db", "-f"}},
	} {
		t.Run(proxy.title, func(t *testing.T) {
			t.Parallel()
			program, err := systest.LookForServer(proxy.program)
			if err != nil && os.Getenv("CI") != "true" {
				t.Skipf("%v: install %s", err, proxy.program)
			}
			tokens, fake := filepath.Join(t.TempDir(), "tokens"), systest.NewSampleUpstream(t)
			if err := os.WriteFile(tokens, []byte("bob BobsOldApiKey1234567 *\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			gateway := systest.ServeVerifying(t, fake, t.TempDir(), "--auth-file", tokens, "--public-url", "https://tools.example.com/api/go/go",
				"--trusted-proxies", "127.0.0.1", "--log-level", "info")
			cert, key := systest.Certificate(t)
			addr, dir := reserve.Address(t), t.TempDir()
			config := strings.NewReplacer("PIECE", fenced(string(page), proxy.title), "DIR", dir).Replace(proxy.config)
			config = strings.NewReplacer("listen 443", "listen "+addr, "bind :443", "bind "+addr, "127.0.0.1:8080", gateway.HTTP,
				"/etc/ssl/tools.pem", cert, "/etc/ssl/tools.key", key, "/etc/ssl/tools.all", combinePEM(t, cert, key)).Replace(config)
			if err := os.WriteFile(dir+"/config", []byte(config), 0o600); err != nil {
				t.Fatal(err)
			}
			systest.StartProxy(t, addr, program, append(proxy.args, dir+"/config")...)

			job := harness.NewGo(t, "GOPROXY=https://bob:BobsOldApiKey1234567@"+addr+"/api/go/go,direct", "GOSUMDB="+fake.SumdbKey(), "GOVCS=*:off", "SSL_CERT_FILE="+cert)
			job.Write("go.mod", "module example.com/work\n")
			if out := job.Must("get", "example.com/top"); !strings.Contains(out, "added example.com/old v2.0.0+incompatible") {
				t.Errorf("got %s", out)
			}
			upload := exec.Command("curl", "-s", "--http1.1", "--cacert", cert, "-o", os.DevNull, "-w", "%{http_code}", "-X", "PUT", "--data-binary", "@-", "-m", "20",
				"--interface", "127.0.0.7", "-H", "X-Forwarded-For: 192.0.2.1",
				"https://"+addr+"/api/go/go/-/publish/example.com/m/@v/v1.0.0.zip")
			upload.Stdin = bytes.NewReader(make([]byte, 2<<20))
			if status, _ := upload.Output(); string(status) != "401" {
				t.Errorf("a large upload got %s, want the gateway's 401", status)
			}
			systest.Eventually(t, "the log has the client's address", func() bool { return strings.Contains(gateway.Log(), `"remote":"127.0.0.7"`) })
		})
	}
}

func TestStoppingGatewayLosesNoRequestBehindTheDocumentedHAProxy(t *testing.T) {
	t.Parallel()
	program, err := systest.LookForServer("haproxy")
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: install haproxy", err)
	}
	page, err := os.ReadFile("../../docs/deploy/networking.md")
	fake, addr, file := systest.NewSampleUpstream(t), reserve.Address(t), filepath.Join(t.TempDir(), "config")
	first, second := systest.ServeVerifying(t, fake, t.TempDir()), systest.ServeVerifying(t, fake, t.TempDir())
	config := strings.NewReplacer(":443 ssl crt /etc/ssl/tools.all alpn h2,http/1.1", addr,
		"127.0.0.1:8080", first.HTTP+" check\n server g2 "+second.HTTP).Replace(fenced(string(page), "HAProxy"))
	if err := errors.Join(err, os.WriteFile(file, []byte(config), 0o600)); err != nil {
		t.Fatal(err)
	}
	systest.StartProxy(t, addr, program, "-db", "-f", file)

	// These requests outlast the first gateway's shutdown.
	release := make(chan struct{})
	fake.Fault(".zip", upstreamtest.Fault{Block: release})
	var queued sync.WaitGroup
	defer queued.Wait()
	defer close(release)
	for i := range 16 {
		queued.Go(func() {
			url := "http://" + addr + "/api/go/go/example.com/top/@v/v1.0.0.zip"
			if out, err := exec.Command("curl", "-fsS", "-o", os.DevNull, "--interface", fmt.Sprint("127.0.2.", 1+i), url).CombinedOutput(); err != nil {
				t.Errorf("a queued request: %v: %s", err, out)
			}
		})
	}

	stopped := make(chan struct{})
	time.AfterFunc(5*time.Second, func() { // after two checks
		defer close(stopped)
		first.Stop()
	})
	for i, running := 0, true; running; i++ {
		select {
		case <-stopped:
			running = false
		case <-time.After(100 * time.Millisecond):
		}
		url := "http://" + addr + "/api/go/go/example.com/top/@v/list"
		client := fmt.Sprint("127.0.1.", 1+i%250) // the address selects the gateway
		if out, err := exec.Command("curl", "-fsS", "--interface", client, "--fail-early", url, url).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	}
}

// A balancerRecipe is a load balancer configuration in the manual.
type balancerRecipe struct {
	name, program string
	config        string // complete, except for DIR
	args          []string
}

func balancerRecipes(t *testing.T) []balancerRecipe {
	t.Helper()
	page := readPage(t, "deploy/networking.md")
	return []balancerRecipe{
		{"nginx", "nginx", strings.Replace(systest.NginxConfig, "PIECE", fenced(page, "nginx"), 1), []string{"-e", "stderr", "-c"}},
		{"HAProxy", "haproxy", fenced(page, "HAProxy"), []string{"-db", "-f"}},
	}
}

// gatewayEntries matches a recipe's consecutive server entries. The groups surround the first address.
var gatewayEntries = regexp.MustCompile(`( +server (?:g1 )?)\S+:8080(.*\n)(?: +server \S+:8080.*\n)*`)

// start runs the load balancer in front of the gateways at the given addresses.
func (r balancerRecipe) start(t *testing.T, gateways ...string) balancer {
	t.Helper()
	program, err := systest.LookForServer(r.program)
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: install %s", err, r.program)
	}
	entry := gatewayEntries.FindStringSubmatch(r.config)
	if entry == nil {
		t.Fatalf("no server entry in:\n%s", r.config)
	}
	var entries strings.Builder
	for i, gateway := range gateways {
		entries.WriteString(strings.Replace(entry[1], "g1", fmt.Sprint("g", i+1), 1) + gateway + entry[2])
	}
	cert, key := systest.Certificate(t)
	addr, dir := reserve.Address(t), t.TempDir()
	config := strings.NewReplacer(entry[0], entries.String(), "DIR", dir,
		"listen 443", "listen "+addr, "bind :443", "bind "+addr, "/etc/ssl/tools.all", combinePEM(t, cert, key),
		"/etc/ssl/tools.pem", cert, "/etc/ssl/tools.key", key).Replace(r.config)
	if err := os.WriteFile(dir+"/config", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	systest.StartProxy(t, addr, program, append(slices.Clone(r.args), dir+"/config")...)
	return balancer{"https://" + addr + "/api/go/go", cert}
}

type balancer struct{ url, cert string }

// request returns the body, status and Retry-After of a response. The client's number selects its
// address, and thereby its gateway.
func (b balancer) request(t *testing.T, client int, path string, curlArgs ...string) string {
	t.Helper()
	args := []string{"-sS", "-m", "20", "--cacert", b.cert, "--interface", fmt.Sprint("127.0.3.", 1+client), "-w", " %{http_code} %header{retry-after}", b.url + path}
	out, err := exec.Command("curl", append(args, curlArgs...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return strings.TrimSpace(string(out))
}

// refusingGateways are fake gateways that always pass their health checks. Each returns 503 for
// the paths that contain its name, and its name otherwise.
type refusingGateways struct {
	mu    sync.Mutex
	tried []string
}

func (g *refusingGateways) start(t *testing.T, name string) (addr string) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/-/available" {
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		g.mu.Lock()
		g.tried = append(g.tried, name)
		g.mu.Unlock()
		if strings.Contains(r.URL.Path, name) {
			w.Header().Set("Retry-After", "5")
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, "refused")
			return
		}
		fmt.Fprint(w, name)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// takeTried returns the gateways that received a request since the last call, in order.
func (g *refusingGateways) takeTried() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	tried := g.tried
	g.tried = nil
	return tried
}

func TestDocumentedBalancersRetryA503OnceAtTheOtherGateway(t *testing.T) {
	t.Parallel()
	for _, recipe := range balancerRecipes(t) {
		t.Run(recipe.name, func(t *testing.T) {
			t.Parallel()
			var gateways refusingGateways
			b := recipe.start(t, gateways.start(t, "g1"), gateways.start(t, "g2"))
			upload := filepath.Join(t.TempDir(), "zip")
			if err := os.WriteFile(upload, make([]byte, 2<<20), 0o600); err != nil {
				t.Fatal(err)
			}
			for client := range 4 {
				own, _, _ := strings.Cut(b.request(t, client, "/served"), " ")
				other := map[string]string{"g1": "g2", "g2": "g1"}[own]
				gateways.takeTried()
				for _, step := range []struct {
					name, path string
					curlArgs   []string
					want       string
					tried      []string
				}{
					{"one gateway refuses", "/" + own, nil, other + " 200", []string{own, other}},
					{"both refuse", "/g1/g2", nil, "refused 503 5", []string{own, other}},
					{"POST", "/" + own, []string{"-d", "x"}, "refused 503 5", []string{own}},
					{"upload", "/" + own, []string{"-T", upload}, "refused 503 5", []string{own}},
					{"another module afterwards", "/served", nil, own + " 200", []string{own}},
				} {
					got := b.request(t, client, step.path, step.curlArgs...)
					if tried := gateways.takeTried(); got != step.want || !slices.Equal(tried, step.tried) {
						t.Fatalf("client %d, %s: got %q from %v, want %q from %v", client, step.name, got, tried, step.want, step.tried)
					}
				}
			}
		})
	}
}

func TestDocumentedBalancersSurviveTheCrashOfAGateway(t *testing.T) {
	t.Parallel()
	starts := map[string]func(*testing.T, ...string) balancer{"Caddy": startDocumentedCaddy}
	for _, recipe := range balancerRecipes(t) {
		starts[recipe.name] = recipe.start
	}
	for name, start := range starts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var gateways refusingGateways
			crashing := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
			t.Cleanup(crashing.Close)
			b := start(t, crashing.Listener.Addr().String(), gateways.start(t, "g2"))
			const clients = 16
			for client := range clients { // leaves idle connections to both gateways
				b.request(t, client, "/served")
			}
			crashing.Close()
			for client := range clients {
				if got := b.request(t, client, "/served"); got != "g2 200" {
					t.Fatalf("client %d: got %q, want the running gateway's response", client, got)
				}
			}
		})
	}
}

// startDocumentedCaddy runs the manual's reverse_proxy block in front of two gateways.
func startDocumentedCaddy(t *testing.T, gateways ...string) balancer {
	t.Helper()
	program, err := systest.LookForServer("caddy")
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: install caddy", err)
	}
	_, block, _ := strings.Cut(readText(t, "../../docs/deploy/networking.md"), "```txt\nreverse_proxy")
	block, _, _ = strings.Cut(block, "```")
	block = strings.NewReplacer("10.0.0.1:8080", gateways[0], "10.0.0.2:8080", gateways[1]).Replace(block)
	addr, dir := reserve.Address(t), t.TempDir()
	config := "{\nadmin off\n}\nhttp://" + addr + " {\nbind 127.0.0.1\nreverse_proxy" + block + "}\n"
	if err := os.WriteFile(dir+"/Caddyfile", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	systest.StartProxy(t, addr, "env", "XDG_CONFIG_HOME="+dir, "XDG_DATA_HOME="+dir, program, "run", "--adapter", "caddyfile", "--config", dir+"/Caddyfile")
	cert, _ := systest.Certificate(t) // unused over HTTP, but curl needs the file
	return balancer{"http://" + addr, cert}
}

// nginx has one limit for retries after a 503 and after a connection error, and polls no health checks.
func TestDocumentedNginxReachesTheLastOfThreeGateways(t *testing.T) {
	t.Parallel()
	for _, recipe := range balancerRecipes(t) {
		if recipe.program != "nginx" {
			continue
		}
		t.Run(recipe.name, func(t *testing.T) {
			t.Parallel()
			var gateways refusingGateways
			b := recipe.start(t, reserve.Address(t), reserve.Address(t), gateways.start(t, "g3"))
			for client := range 16 {
				if got := b.request(t, client, "/served"); got != "g3 200" {
					t.Fatalf("client %d: got %q, want the running gateway's response", client, got)
				}
			}
		})
	}
}

// combinePEM concatenates a certificate file and a key file, and returns the new file's path.
func combinePEM(t *testing.T, cert, key string) string {
	t.Helper()
	first, err := os.ReadFile(cert)
	second, errKey := os.ReadFile(key)
	name := filepath.Join(t.TempDir(), "all")
	if err := errors.Join(err, errKey, os.WriteFile(name, append(first, second...), 0o600)); err != nil {
		t.Fatal(err)
	}
	return name
}
