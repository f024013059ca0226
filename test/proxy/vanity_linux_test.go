package proxy

import (
	"errors"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

const (
	vanityLib     = "go.example.com/lib"
	vanityRepo    = "code.example.com/lib"
	vanityHostsIP = "198.18.0.1" // serves both go.example.com and code.example.com
	vanityCacheIP = "192.0.2.1"
	vanityUserIP  = "192.0.2.100"

	// vanityUnit is the systemd unit that runs ringmod.
	vanityUnit = `ExecStart=ringmod serve
User=root
StateDirectory=ringmod
Environment=RINGMOD_DATA_DIR=/var/lib/ringmod
EnvironmentFile=/etc/ringmod.env
`
	vanitySettings = `RINGMOD_HTTP_ADDR=:443
RINGMOD_TLS_CERT=/etc/cert.pem
RINGMOD_TLS_KEY=/etc/key.pem
RINGMOD_VANITY_HOST=go.example.com
RINGMOD_AUTH_FILE=/etc/tokens
RINGMOD_UPSTREAM=direct
RINGMOD_SUMDB=off
RINGMOD_LOG_LEVEL=debug
`
)

// vanity is a simulated network of three machines: a developer's, one that runs ringmod, and one
// that serves both a module's vanity import host and its repository.
type vanity struct {
	t           *testing.T
	s           *gitserver.Server
	repo        *gitserver.Repo
	cache, user *harness.Machine
}

func newVanity(t *testing.T) *vanity {
	t.Helper()
	v := &vanity{t: t, s: gitserver.New(t)}
	v.repo = v.s.Repo(vanityRepo)
	v.s.Name(vanityLib, vanityRepo)
	v.repo.Commit(map[string]string{
		"go.mod": "module " + vanityLib + "\n\ngo 1.24\n", "pkg/pkg.go": "package pkg\n\nconst Word = \"lib\"\n",
		"cmd/tool/main.go": "package main\n\nfunc main() { println(\"tool\") }\n",
		"sub/go.mod":       "module " + vanityLib + "/sub\n\ngo 1.24\n", "sub/sub.go": "package sub\n\nconst Word = \"sub\"\n",
		"v2/go.mod": "module " + vanityLib + "/v2\n\ngo 1.24\n", "v2/two.go": "package two\n\nconst Word = \"two\"\n",
	}, "v1.0.0", "sub/v0.1.0", "v2.0.0")
	w := wan.NewAt(t, []netip.Addr{netip.MustParseAddr(vanityHostsIP), netip.MustParseAddr(vanityCacheIP), netip.MustParseAddr(vanityUserIP)}, wan.Path{}, 1)
	systest.ServeGitAt(t, w.Sites[0], v.s)
	cert, key := systest.Certificate(t)
	files := map[string]string{
		"ssl/certs/ca-certificates.crt": contentOf(t, v.s.CAFile) + contentOf(t, cert), "cert.pem": contentOf(t, cert), "key.pem": contentOf(t, key),
		"systemd/system/ringmod.service": vanityUnit, "ringmod.env": vanitySettings, "tokens": "anyone - *\n",
	}
	env := []string{
		"PATH=" + t.TempDir() + ":" + os.Getenv("PATH"), "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GOPRIVATE=go.example.com",
		"SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt", "GIT_SSL_CAINFO=/etc/ssl/certs/ca-certificates.crt", "NETRC=", "HTTPS_PROXY=", "HTTP_PROXY=",
	}
	binary := strings.TrimPrefix(strings.SplitN(env[0], ":", 2)[0], "PATH=") + "/ringmod"
	if err := os.Symlink(harness.Binary(t), binary); err != nil {
		t.Fatal(err)
	}
	v.cache = harness.NewMachine(t, "cache", w.Sites[1], files, env...)
	v.user = harness.NewMachine(t, "user", w.Sites[2], files, env...)
	v.setVanityIP(vanityHostsIP)
	v.cache.StartUnit("ringmod")
	return v
}

func contentOf(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// setVanityIP makes go.example.com resolve to ip on the developer's and ringmod's machines. If ip
// is empty, the name is removed from their /etc/hosts.
func (v *vanity) setVanityIP(ip string) {
	v.t.Helper()
	hosts := "127.0.0.1 localhost\n" + vanityHostsIP + " code.example.com\n" + vanityCacheIP + " cache.example.com\n"
	if ip != "" {
		hosts += ip + " go.example.com\n"
	}
	for _, m := range []*harness.Machine{v.cache, v.user} {
		if out, err := m.Run("cat >/etc/hosts <<'END'\n" + hosts + "END\n"); err != nil {
			v.t.Fatalf("%v: %s", err, out)
		}
	}
}

// runScript runs script on the developer's machine, in a new module with an empty module cache.
func (v *vanity) runScript(proxy, script string) (string, error) {
	v.t.Helper()
	return v.user.Run("export GOPROXY=" + proxy + " GOPATH=$(mktemp -d -p $PWD) GOWORK=off\n" +
		"cd $(mktemp -d -p $PWD) && go mod init example.com/app\n" + script)
}

// The test caches the modules, points the vanity host's name at ringmod, and then tags a new
// version in the repository.
func TestBuildsSucceedWhenRingmodReplacesAVanityHost(t *testing.T) {
	t.Parallel()
	v := newVanity(t)
	const all = vanityLib + "@latest " + vanityLib + "/sub@latest " + vanityLib + "/v2@latest\n"
	if out, err := v.runScript("https://cache.example.com", "GONOPROXY=none go mod download "+all); err != nil {
		t.Fatalf("before the outage: %v\n%s", err, out)
	}
	v.setVanityIP(vanityCacheIP)
	v.repo.Commit(map[string]string{"pkg/pkg.go": "package pkg\n\nconst Word = \"newer\"\n"}, "v1.1.0")
	out, err := v.runScript("direct", `
cat >main.go <<'END'
package main

import (
	"go.example.com/lib/pkg"
	"go.example.com/lib/sub"
	two "go.example.com/lib/v2"
)

func main() { println(pkg.Word, sub.Word, two.Word) }
END
go get go.example.com/lib/pkg@latest go.example.com/lib/sub@latest go.example.com/lib/v2@latest
go mod download
go build -o app .
./app
go get go.example.com/lib@v1.1.0
go run .
go install go.example.com/lib/cmd/tool@latest
$GOPATH/bin/tool
`)
	if err = errors.Join(err, checkContains(out, "lib sub two\n", "newer sub two\n", "tool\n")); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// checkContains returns an error that lists the parts missing from text.
func checkContains(text string, parts ...string) error {
	var errs []error
	for _, part := range parts {
		if !strings.Contains(text, part) {
			errs = append(errs, errors.New("missing: "+part))
		}
	}
	return errors.Join(errs...)
}
