//go:build linux

package gitea

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/giteatest"
)

const login, password = giteatest.Login, giteatest.Password

const appINI = `ROOT_URL = https://git.example.com/
DOMAIN = git.example.com
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = 127.0.0.1
SSH_PORT = %s
SSH_SERVER_HOST_KEYS = %s/hostkey
[webhook]
ALLOWED_HOST_LIST = loopback
`

// host is a Gitea on loopback. Clients reach it as https://git.example.com through front, which terminates TLS.
type host struct {
	*giteatest.Server

	t          *testing.T
	front      *gitserver.Server
	sshAddr    string
	knownHosts string // the line for sshAddr
}

func startGitea(t *testing.T, binary string) *host {
	t.Helper()
	front := gitserver.New(t)
	h := &host{Server: giteatest.New(t, front.Env()...), t: t, front: front, sshAddr: reserve.Address(t)}
	_, sshPort, _ := net.SplitHostPort(h.sshAddr)
	h.knownHosts = fmt.Sprintf("[127.0.0.1]:%s %s", sshPort, newSSHKey(t, filepath.Join(h.Dir, "hostkey")))
	h.Start(binary, fmt.Sprintf(appINI, sshPort, h.Dir))
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: h.Addr})
	h.front.Intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		r.Header.Set("X-Forwarded-Proto", "https")
		forward.ServeHTTP(w, r)
	})
	return h
}

// newToken creates an access token that can only read repositories.
func (h *host) newToken(name string) string {
	h.t.Helper()
	body := h.API(http.MethodPost, "/users/"+login+"/tokens", fmt.Sprintf(`{"name": %q, "scopes": ["read:repository"]}`, name))
	return decode[struct{ SHA1 string }](h.t, body).SHA1
}

// repository is a private repository with one module.
type repository struct {
	host         *host
	name, module string // name is OWNER/REPOSITORY
	local        *gitserver.Repo
}

// newRepository creates a repository and releases v1.0.0.
func (h *host) newRepository(name string) *repository {
	h.t.Helper()
	h.API(http.MethodPost, "/user/repos", fmt.Sprintf(`{"name": %q, "private": true, "default_branch": "main"}`, name))
	r := &repository{host: h, name: login + "/" + name, module: "git.example.com/" + login + "/" + name, local: h.front.Repo(name)}
	r.push("v1.0.0", "v1.0.0")
	return r
}

// push pushes a commit whose program prints word.
func (r *repository) push(word string, tags ...string) {
	r.host.t.Helper()
	r.local.Commit(map[string]string{
		"go.mod":  "module " + r.module + "\n\ngo 1.24\n",
		"main.go": fmt.Sprintf("package main\n\nfunc main() { println(%q) }\n", "this is "+word),
	}, tags...)
	r.local.Git("push", "--tags", fmt.Sprintf("http://%s:%s@%s/%s.git", login, password, r.host.Addr, r.name), "main")
}

// newSSHKey writes a private key to file and returns the public key.
func newSSHKey(t *testing.T, file string) string {
	t.Helper()
	run(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "test", "-f", file))
	public, err := os.ReadFile(file + ".pub")
	must(t, err)
	return strings.TrimSpace(string(public))
}

func run(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

func writeFile(t *testing.T, name, content string) {
	t.Helper()
	must(t, os.WriteFile(name, []byte(content), 0o600))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
