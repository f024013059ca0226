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
)

// Real is versitygw, an S3 server of others that keeps its files in a folder, as a process on
// loopback. Its bucket is "modules".
type Real struct {
	Folder string // of the bucket: a file has the name of its key
	URL    string

	tb     testing.TB
	binary string
	addr   string

	mu  sync.Mutex
	cmd *exec.Cmd
}

// NewReal starts versitygw. Where it is not installed, the test is skipped ('make tools').
func NewReal(tb testing.TB) *Real {
	tb.Helper()
	binary, err := findTool("versitygw")
	if err != nil {
		tb.Skip("versitygw is missing: make tools")
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	address := free.Addr().String()
	free.Close()
	r := &Real{Folder: filepath.Join(tb.TempDir(), "modules"), URL: "http://" + address, tb: tb, binary: binary, addr: address}
	if err := os.Mkdir(r.Folder, 0o777); err != nil {
		tb.Fatal(err)
	}
	r.Start()
	tb.Cleanup(r.Kill)
	return r
}

// find looks for a program among the tools of the repository, then in PATH.
func findTool(name string) (string, error) {
	for dir, err := os.Getwd(); err == nil && filepath.Dir(dir) != dir; dir = filepath.Dir(dir) {
		tool := filepath.Join(dir, ".tmp", "bin", name)
		if _, err := os.Stat(tool); err == nil {
			return tool, nil
		}
	}
	return exec.LookPath(name)
}

// Start starts the process again, and waits until it answers.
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
	for deadline := time.Now().Add(time.Minute); ; {
		conn, err := net.Dial("tcp", r.addr)
		if err == nil {
			conn.Close()
			return
		}
		if time.Now().After(deadline) {
			r.tb.Fatal(err)
		}
		<-time.After(50 * time.Millisecond)
	}
}

// Kill ends the process at once.
func (r *Real) Kill() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cmd != nil {
		_ = r.cmd.Process.Kill()
		_ = r.cmd.Wait()
		r.cmd = nil
	}
}

// Freeze has the process hang, Thaw go on.
func (r *Real) Freeze() { r.signal(syscall.SIGSTOP) }

// Thaw ends Freeze.
func (r *Real) Thaw() { r.signal(syscall.SIGCONT) }

func (r *Real) signal(s os.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.cmd.Process.Signal(s); err != nil {
		r.tb.Error(err)
	}
}

// Environ returns the variables by which package archive reaches the server at url, which is its
// own or that of a NewFront.
func (r *Real) Environ(url string) []string {
	return environ(url, secret)
}

// secret is the server's; it wants a long one.
const secret = "secretsecret"

// NewFront starts a server that passes requests on to the one at to, unless its Fault answers them.
func NewFront(tb testing.TB, backendURL string) *Server {
	tb.Helper()
	backend, err := url.Parse(backendURL)
	if err != nil {
		tb.Fatal(err)
	}
	s := NewServer(tb)
	s.backend = &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(backend); r.Out.Host = r.In.Host }, // which is signed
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
