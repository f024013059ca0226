package deploy

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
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
