//go:build linux

package release

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

// machine is a writable overlay of this machine's root file system, for use with chroot. Its fake
// systemctl only records its arguments, so the test must start and stop the service.
type machine struct {
	t    *testing.T
	root string
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	needTool(t)
	dir := t.TempDir()
	m := &machine{t, filepath.Join(dir, "root")}
	changes := filepath.Join(dir, "changes")
	run(t, `mkdir "$ROOT" "$CHANGES"`, "ROOT="+m.root, "CHANGES="+changes)
	mount(t, "tmpfs", changes, "tmpfs", "")
	run(t, `mkdir "$CHANGES/upper" "$CHANGES/work"`, "CHANGES="+changes)
	mount(t, "overlay", m.root, "overlay", "lowerdir=/,upperdir="+changes+"/upper,workdir="+changes+"/work")
	mount(t, "proc", filepath.Join(m.root, "proc"), "proc", "")
	mount(t, "tmpfs", filepath.Join(m.root, "run"), "tmpfs", "")
	mount(t, "/dev", filepath.Join(m.root, "dev"), "", "")
	m.run(`mkdir -p /run/systemd/system
printf '#!/bin/sh\necho "$*" >>/run/orders\n' >/usr/local/bin/systemctl
chmod 755 /usr/local/bin/systemctl`)
	return m
}

func mount(t *testing.T, source, target, kind, data string) {
	t.Helper()
	flags := uintptr(0)
	if kind == "" {
		flags = syscall.MS_BIND
	}
	if err := syscall.Mount(source, target, kind, flags, data); err != nil {
		t.Fatalf("mounting %s: %v", target, err)
	}
	t.Cleanup(func() {
		_ = syscall.Unmount(target, syscall.MNT_DETACH) // if this fails, the mount disappears with the test's mount namespace
	})
}

// run runs a bash script on the machine, as root.
func (m *machine) run(script string) string {
	m.t.Helper()
	return run(m.t, `chroot "$ROOT" bash -eu -c "$SCRIPT"`, "ROOT="+m.root, "SCRIPT="+script)
}

// install installs a .deb with the commands in docs/deploy/install.md.
func (m *machine) install(deb string) {
	m.t.Helper()
	run(m.t, `rm -rf "$TO"; mkdir "$TO"; cp "$DEB" "$TO/ringmod_0_amd64.deb"`, "DEB="+deb, "TO="+filepath.Join(m.root, "root/dist"))
	m.follow("machine")
}

// follow runs the shell block of docs/deploy/install.md whose marker comment ends in "at <place>",
// and returns its output.
func (m *machine) follow(place string) string {
	m.t.Helper()
	page, err := os.ReadFile("../../docs/deploy/install.md")
	if err != nil {
		m.t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)<!-- run by TestPackage\\w* at " + place + " -->\n```sh\n(.*?)```").FindSubmatch(page)
	if block == nil {
		m.t.Fatalf("the page has no block for %s", place)
	}
	return m.run("cd /root; exec 2>&1 </dev/null\n" + string(block[1]))
}

// systemctlCalls returns and clears the recorded systemctl calls.
func (m *machine) systemctlCalls() string {
	m.t.Helper()
	return m.run("cat /run/orders; rm /run/orders")
}

// unitCommand is a shell script that runs the systemd unit named by $0 with the environment, user
// and state directory that systemd would give it.
const unitCommand = `value() { sed -n "s/^$1=-\?//p" "/usr/lib/systemd/system/$0"; }
install -d -o ringmod -g ringmod "/var/lib/$(value StateDirectory)"
while read -r line; do export "$line"; done < <(value Environment)
exec setpriv --reuid ringmod --regid ringmod --init-groups --no-new-privs --bounding-set -all $(value ExecStart)`

func TestPackageCanBeInstalledUpgradedAndRemovedWithDpkg(t *testing.T) {
	t.Parallel()
	old, next := firstArtifact(t, ".deb"), secondArtifact(t, ".deb")
	m := newMachine(t)
	m.install(old)
	if calls := m.systemctlCalls(); regexp.MustCompile(`(?m)^(enable|start|restart)`).MatchString(calls) {
		t.Errorf("the installation enabled or started a service: %s", calls)
	}
	if out := m.run("systemd-analyze verify --man=no /usr/lib/systemd/system/ringmod*.service 2>&1"); out != "" {
		t.Errorf("systemd-analyze verify: %s", out)
	}

	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	const config = "/etc/ringmod/config.yaml"
	m.run(`sed -i 's/^#\(http\|grpc\|gossip\|admin\)-addr: .*/\1-addr: 127.0.0.1:0/; s|^#upstream:.*|upstream: ` + fake.URL + `|; s/^#sumdb:.*/sumdb: off/' ` + config + `
ringmod certs /root/certs --node n1 --folders
cp /root/certs/n1/* /etc/ringmod/
setpriv --reuid ringmod --regid ringmod --clear-groups cat /etc/ringmod/node-key.pem /etc/ringmod/gossip.key ` + config)
	before := m.run("sha256sum /etc/ringmod/*")
	s := harness.NewService(t)
	start := func() *harness.Process {
		return s.Start(nil, "chroot", m.root, "bash", "-eu", "-c", unitCommand, "ringmod.service")
	}
	p := start()
	download(t, p)

	clients := harness.AskAnew(t, p.URL()+"/example.com/m/@v/v1.0.0.info")
	m.install(next)
	if calls := m.systemctlCalls(); !regexp.MustCompile(`(?m)^try-restart .*\bringmod.service`).MatchString(calls) {
		t.Errorf("the upgrade did not restart the running service: %s", calls)
	}
	p.Stop()
	p = start()
	clients.More(100)
	clients.End()
	download(t, p)
	if n := fake.Count("/example.com/m/@v/v1.0.0.zip"); n != 1 {
		t.Errorf("upstream received %d requests for a zip that should have survived the upgrade", n)
	}
	if got := m.run("ringmod version"); !strings.HasPrefix(got, "ringmod "+secondVersion+" ") {
		t.Errorf("got version %q after the upgrade", got)
	}
	if after := m.run("sha256sum /etc/ringmod/*"); after != before {
		t.Errorf("the upgrade changed the configuration from\n%s\nto\n%s", before, after)
	}
	p.Stop()
	m.checkRemoveAndReinstall(old)
}

// checkRemoveAndReinstall removes the package and checks the result. It then installs the package
// file deb twice: over an empty configuration directory, and over an old default configuration,
// which must be replaced.
func (m *machine) checkRemoveAndReinstall(deb string) {
	m.t.Helper()
	files := m.run("dpkg -L ringmod")
	printed, calls := m.follow("end"), m.systemctlCalls()
	for _, command := range []string{"rm -r /etc/ringmod", "rm -r /var/lib/ringmod", "userdel ringmod-gateway\n", "userdel ringmod\n"} {
		if !strings.Contains(printed, command) {
			m.t.Errorf("the removal output does not suggest %q: %s", command, printed)
		}
	}
	if !strings.Contains(calls, "disable --now") {
		m.t.Errorf("the removal did not stop the service: %s", calls)
	}
	for file := range strings.Lines(files) {
		file = strings.TrimSpace(file)
		if info, err := os.Lstat(filepath.Join(m.root, file)); err == nil && !info.IsDir() {
			m.t.Errorf("%s still exists after the removal", file)
		}
	}
	m.run("rm -r /etc/ringmod; mkdir /etc/ringmod") // leaves an empty directory, like a manual installation
	m.install(deb)
	m.run(readConfig)
	m.run("echo '# old' | tee /usr/share/ringmod/config.yaml >/etc/ringmod/config.yaml")
	m.install(deb)
	m.run("cmp /usr/share/ringmod/config.yaml /etc/ringmod/config.yaml && grep http-addr /etc/ringmod/config.yaml")
}

// readConfig is a command that fails if the service's user cannot read the configuration.
const readConfig = "setpriv --reuid ringmod --regid ringmod --clear-groups grep http-addr /etc/ringmod/config.yaml"

func TestPackageCanBeInstalledUpgradedAndRemovedWithRPM(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	for i, rpm := range []string{firstArtifact(t, ".rpm"), secondArtifact(t, ".rpm")} {
		run(t, `cp "$RPM" "$ROOT/root/ringmod.rpm"`, "RPM="+rpm, "ROOT="+m.root)
		m.run("rpm -U --nodeps /root/ringmod.rpm; " + readConfig) // --nodeps, because rpm's database does not list the installed Debian packages
		if got := m.run("ringmod version"); !strings.HasPrefix(got, "ringmod "+[]string{firstVersion, secondVersion}[i]+" ") {
			t.Errorf("got version %q", got)
		}
	}
	m.run("echo 'upstream: off' >/etc/ringmod/config.yaml; rpm -U --nodeps --replacepkgs /root/ringmod.rpm; grep -x 'upstream: off' /etc/ringmod/config.yaml")
	m.run("rpm -ql ringmod >/root/files; rpm -e ringmod; ls /etc/ringmod/config.yaml")
	if left := m.run(`while read -r file; do if [ -e "$file" ]; then echo "$file"; fi; done </root/files`); left != "" {
		t.Errorf("the removal leaves\n%s", left)
	}
}

// download runs 'go mod download' for example.com/m, with p as the proxy.
func download(t *testing.T, p *harness.Process) {
	t.Helper()
	harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB=off").Must("mod", "download", "example.com/m@v1.0.0")
}
