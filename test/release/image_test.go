//go:build linux

package release

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// container is an unpacked image. Its process runs under a user ID that has no passwd entry, as on
// platforms that assign a random ID to each container.
type container struct {
	t    *testing.T
	root string
	env  []string
	args []string
}

const arbitraryUser = "123456:0"

// blob holds the relevant fields of an image's index, manifest or configuration.
type blob struct {
	Manifests []struct {
		Digest   string
		Platform struct{ Architecture string }
	}
	Config struct {
		Digest          string
		Env, Entrypoint []string
	}
	Layers []struct{ Digest string }
}

func newContainer(t *testing.T, image string) *container {
	t.Helper()
	layout, c := t.TempDir(), &container{t: t, root: t.TempDir()}
	run(t, `tar -xf "$IMAGE" -C "$DIR"`, "IMAGE="+image, "DIR="+layout)
	path := func(digest string) string {
		return filepath.Join(layout, "blobs", strings.Replace(digest, ":", "/", 1))
	}
	read := func(file string) (b blob) {
		data, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(data, &b)
		}
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	var manifest blob
	for _, entry := range read(path(read(filepath.Join(layout, "index.json")).Manifests[0].Digest)).Manifests {
		if entry.Platform.Architecture == runtime.GOARCH {
			manifest = read(path(entry.Digest))
		}
	}
	config := read(path(manifest.Config.Digest)).Config
	c.env, c.args = config.Env, config.Entrypoint
	for _, layer := range manifest.Layers {
		run(t, `tar -xzpf "$LAYER" -C "$ROOT"`, "LAYER="+path(layer.Digest), "ROOT="+c.root)
	}
	run(t, `chmod 755 "$ROOT"; mkdir -p "$ROOT/proc" "$ROOT/dev"; touch "$ROOT/dev/null" "$ROOT/dev/urandom"`, "ROOT="+c.root)
	mount(t, "proc", filepath.Join(c.root, "proc"), "proc", "")
	for _, device := range []string{"/dev/null", "/dev/urandom"} { // container runtimes provide these
		mount(t, device, filepath.Join(c.root, device), "", "")
	}
	return c
}

// serve runs "ringmod serve" from the image.
func (c *container) serve(env []string, flags ...string) *harness.Process {
	c.t.Helper()
	var unset []string // hides the test's environment from the container
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		unset = append(unset, "--unset="+name)
	}
	command := slices.Concat([]string{"env"}, unset, []string{"HOME=/"}, c.env, env, []string{"/usr/sbin/chroot", "--userspec=" + arbitraryUser, c.root}, c.args, []string{
		"serve", "--http-addr=127.0.0.1:0", "--grpc-addr=127.0.0.1:0", "--gossip-addr=127.0.0.1:0", "--admin-addr=127.0.0.1:0", "--sumdb=off",
	}, flags)
	return harness.NewService(c.t).Start(nil, command...)
}

// write creates a file in the container, owned by the container's user, and returns name.
func (c *container) write(name, text string) string {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.root, name), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	if err := os.Chown(filepath.Join(c.root, name), 123456, 0); err != nil {
		c.t.Fatal(err)
	}
	return name
}

func TestImageServesModulesFromAnUpstreamProxy(t *testing.T) {
	t.Parallel()
	c := newContainer(t, firstArtifact(t, "_image.tar"))
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	download(t, c.serve(nil, "--upstream", fake.URL))
}

func TestSkopeoCopiesImagesWithTheirAttestedDigests(t *testing.T) {
	t.Parallel()
	for _, suffix := range []string{"", "-direct"} {
		run(t, `skopeo copy --all --preserve-digests "oci-archive:$IMAGE" "dir:$DIR"
digest=$(sha256sum "$DIR/manifest.json" | cut -d ' ' -f 1)
grep -x "$digest  $NAME" "$DIGESTS"`, "IMAGE="+firstArtifact(t, "_image"+suffix+".tar"), "DIR="+t.TempDir(),
			"NAME=ghcr.io/ringmod/ringmod"+suffix, "DIGESTS="+firstArtifact(t, "IMAGE-DIGESTS"))
	}
}

func TestDirectImageNamesItsDistributionPackagesAndLicenses(t *testing.T) {
	t.Parallel()
	c := newContainer(t, firstArtifact(t, "_image-direct.tar"))
	run(t, `cd "$ROOT"
grep -x ID=debian etc/os-release
ls usr/share/common-licenses/GPL-2
dpkg-query --admindir=var/lib/dpkg --show git openssh-client
for package in $(dpkg-query --admindir=var/lib/dpkg --show --showformat='${Package} '); do
	ls -L "usr/share/doc/$package/copyright"
	grep -F "pkg:deb/debian/$package@" "$SBOM"
done`, "ROOT="+c.root, "SBOM="+firstArtifact(t, "_sbom.cdx.json"))
}

func TestDirectImageServesFromGitOverHTTPSAndSSH(t *testing.T) {
	t.Parallel()
	c := newContainer(t, firstArtifact(t, "_image-direct.tar"))
	s := gitserver.New(t)
	modules := []string{"git.example.com/https/m", "git.example.com/ssh/m.git"} // the .git suffix avoids ?go-get=1 discovery
	for _, module := range modules {
		s.Repo(strings.TrimSuffix(module, ".git")).Commit(map[string]string{"go.mod": "module " + module + "\n"}, "v1.0.0")
	}
	ssh := s.SSH(t)
	key, err := os.ReadFile(ssh.Key)
	if err != nil {
		t.Fatal(err)
	}
	ca, err := os.ReadFile(s.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	caFile := c.write("/tmp/ca.pem", string(ca))
	c.write("/tmp/key", string(key))
	c.write("/tmp/known_hosts", ssh.KnownHosts)
	credentials := c.write("/tmp/credentials.yaml", fmt.Sprintf(
		"git.example.com/ssh: {ssh-key: 'file:key', known-hosts: 'file:known_hosts', ssh-host: '%s', ssh-user: %s}\n", ssh.Addr, ssh.User))
	env := append(s.Env(), "SSL_CERT_FILE="+caFile, "GIT_SSL_CAINFO="+caFile)
	p := c.serve(env, "--upstream", "direct", "--private", "git.example.com", "--credentials", credentials,
		"--auth-file", c.write("/tmp/tokens", "anyone - *\n"))
	g := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB=off", "GOVCS=*:off")
	for _, module := range modules {
		g.Must("mod", "download", module+"@v1.0.0")
	}
	if !strings.Contains(ssh.Log(), "Accepted publickey") {
		t.Errorf("no SSH login: %s", ssh.Log())
	}
}
