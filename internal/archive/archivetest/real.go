package archivetest

import (
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/testing/ports"
)

// Real is a versitygw process on loopback: a third-party S3 server that stores objects in a
// directory. Its bucket is "modules".
type Real struct {
	Folder string // the bucket's directory, in which files are named by their keys
	URL    string

	tb     testing.TB
	binary string
	addr   string

	mu  sync.Mutex
	cmd *exec.Cmd
}

// NewReal starts versitygw. It skips the test if versitygw is not installed; 'make tools' installs
// it.
func NewReal(tb testing.TB) *Real {
	tb.Helper()
	binary, err := findTool("versitygw")
	if err != nil {
		tb.Skip("versitygw is missing: make tools")
	}
	address := ports.Reserve(tb)
	r := &Real{Folder: filepath.Join(tb.TempDir(), "modules"), URL: "http://" + address, tb: tb, binary: binary, addr: address}
	if err := os.Mkdir(r.Folder, 0o777); err != nil {
		tb.Fatal(err)
	}
	r.Start()
	tb.Cleanup(r.Kill)
	return r
}

func findTool(name string) (string, error) {
	for dir, err := os.Getwd(); err == nil && filepath.Dir(dir) != dir; dir = filepath.Dir(dir) {
		tool := filepath.Join(dir, ".tmp", "bin", name)
		if _, err := os.Stat(tool); err == nil {
			return tool, nil
		}
	}
	return exec.LookPath(name)
}

// Start starts the process, for example after Kill, and waits until it accepts connections.
func (r *Real) Start() {
	r.tb.Helper()
	cmd := exec.Command(r.binary, "--port", r.addr, "--access", "key", "--secret", secret, "--quiet", "--keep-alive", "posix", filepath.Dir(r.Folder))
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		r.tb.Fatal(err)
	}
	r.mu.Lock()
	r.cmd = cmd
	r.mu.Unlock()
	waitListening(r.tb, r.addr)
}

func waitListening(tb testing.TB, address string) {
	for deadline := time.Now().Add(time.Minute); ; {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
			return
		}
		if time.Now().After(deadline) {
			tb.Fatal(err)
		}
		<-time.After(50 * time.Millisecond)
	}
}

// Kill kills the process and waits for it to exit.
func (r *Real) Kill() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cmd != nil {
		_ = r.cmd.Process.Kill()
		_ = r.cmd.Wait()
		r.cmd = nil
	}
}

// Freeze suspends the process.
func (r *Real) Freeze() { r.signal(syscall.SIGSTOP) }

// Thaw resumes the process after Freeze.
func (r *Real) Thaw() { r.signal(syscall.SIGCONT) }

func (r *Real) signal(s os.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.cmd.Process.Signal(s); err != nil {
		r.tb.Error(err)
	}
}

// Environ returns the environment variables that point package archive at url, which is r.URL or
// the URL of a proxy from NewFront.
func (r *Real) Environ(url string) []string {
	return environ(url, secret)
}

// secret is the secret access key. versitygw requires a long one.
const secret = "secretsecret"

// NewFront starts a reverse proxy for backendURL. The proxy's Fault can intercept requests.
func NewFront(tb testing.TB, backendURL string) *Server {
	tb.Helper()
	backend, err := url.Parse(backendURL)
	if err != nil {
		tb.Fatal(err)
	}
	s := NewServer(tb)
	s.backend = &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(backend); r.Out.Host = r.In.Host }, // keep the Host header, because the signature covers it
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
		Transport:    &http.Transport{},
		ModifyResponse: func(resp *http.Response) error {
			if resp.Request.Method == http.MethodPut && resp.StatusCode == http.StatusOK {
				s.mu.Lock()
				defer s.mu.Unlock()
				name := strings.Trim(resp.Request.URL.Path, "/")
				s.files[name] = object{}
				s.puts[name]++
			}
			return nil
		},
	}
	return s
}
