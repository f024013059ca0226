//go:build linux

// Package giteatest runs a real Gitea on loopback.
package giteatest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The only account, which is an administrator.
const (
	Login    = "author"
	Password = "only-for-this-test"
)

const nobody = 65534 // user and group ID

const baseINI = `[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 30000
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[server]
LOCAL_ROOT_URL = http://127.0.0.1:%[1]s/
HTTP_ADDR = 127.0.0.1
HTTP_PORT = %[1]s
OFFLINE_MODE = true
`

// Server is a Gitea that runs until the test ends.
type Server struct {
	Dir, Addr string
	Process   *os.Process // set by Start

	t   *testing.T
	env []string
}

// New reserves a directory and an address. env is added to the environment of the server.
func New(t *testing.T, env ...string) *Server {
	t.Helper()
	s := &Server{t: t, env: env, Addr: reserve.Address(t)}
	var err error
	s.Dir, err = os.MkdirTemp("", "ringmod-gitea-") //nolint:usetesting // another user cannot enter the parent of t.TempDir
	s.must(err)
	t.Cleanup(func() { os.RemoveAll(s.Dir) })
	return s
}

// Start runs binary and waits until it responds. ini continues the section [server] of its configuration.
func (s *Server) Start(binary, ini string) {
	s.t.Helper()
	_, port, _ := net.SplitHostPort(s.Addr)
	s.must(os.WriteFile(filepath.Join(s.Dir, "app.ini"), []byte(fmt.Sprintf(baseINI, port)+ini), 0o600))
	s.run(exec.Command("cp", binary, filepath.Join(s.Dir, "gitea"))) // the checkout may be readable only by root
	if os.Geteuid() == 0 {
		s.run(exec.Command("chown", "-R", fmt.Sprint(nobody), s.Dir))
	}
	s.run(s.command("migrate"))
	s.run(s.command("admin", "user", "create", "--admin", "--username", Login, "--password", Password, "--email", "author@example.com"))

	var log strings.Builder
	web := s.command("web")
	web.Stdout, web.Stderr = &log, &log
	s.must(web.Start())
	s.Process = web.Process
	s.t.Cleanup(func() {
		_ = web.Wait() // the end of the test has killed it
		if s.t.Failed() {
			fmt.Fprintf(s.t.Output(), "end of Gitea's log:\n%s\n", systest.Tail(log.String(), 60))
		}
	})
	systest.Within(s.t, 2*time.Minute, "Gitea to start", func() error {
		_, err := systest.Digest(s.t.Context(), "http://"+s.Addr+"/api/healthz")
		return err
	})
}

// command returns a Gitea command. Gitea must not run as root, so root runs it as nobody.
func (s *Server) command(args ...string) *exec.Cmd {
	args = append([]string{"--work-path", s.Dir, "--config", filepath.Join(s.Dir, "app.ini")}, args...)
	cmd := exec.CommandContext(s.t.Context(), filepath.Join(s.Dir, "gitea"), args...)
	cmd.Dir, cmd.WaitDelay = s.Dir, time.Second
	cmd.Env = slices.Concat(s.env, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.Dir, "TMPDIR=" + s.Dir})
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return cmd
}

// API sends a JSON request to Gitea's API and returns the response body.
func (s *Server) API(method, path, body string) string {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.Addr+"/api/v1"+path, strings.NewReader(body))
	s.must(err)
	req.SetBasicAuth(Login, Password)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	s.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		s.t.Fatalf("%s %s: %s: %s, %v", method, path, resp.Status, text, err)
	}
	return string(text)
}

func (s *Server) run(cmd *exec.Cmd) {
	s.t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
