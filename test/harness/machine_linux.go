package harness

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/crash"
)

// Machine is a [Host] that runs an operator's shell commands as root. It has its own host name,
// /etc, /usr/local/bin and /var/lib, and a fake systemctl that supports "enable --now" and
// "restart".
type Machine struct {
	Host

	// Dir is the working directory of the commands.
	Dir   string
	Units map[string]*Process // started units, by name

	t    testing.TB
	name string
	root string
	env  []string
}

// machineShell is the preamble of every script. It sets the host name, mounts the machine's
// directories in the private mount namespace, and defines the fake systemctl.
const machineShell = `set -eu -o pipefail
hostname "$MACHINE"
for dir in /etc /usr/local/bin /var/lib; do mount --bind "$ROOT$dir" "$dir"; done
systemctl() { case $* in "enable --now "* | "restart "*) echo "${!#}" >>"$ROOT/started";; *) false; esac; }
`

// unitShell runs unit $1 with the environment, user, capability and directories that systemd would give it.
const unitShell = `unit=/etc/systemd/system/$1.service
value() { sed -n "s/^$1=-\?//p" "$unit"; }
user=$(value User)
group=$(id -g "$user")
for dir in $(value StateDirectory); do install -d -o "$user" -g "$group" "/var/lib/$dir"; done
set -a
for dir in $(value CacheDirectory); do CACHE_DIRECTORY=/var/lib/cache/$dir; install -d -o "$user" -g "$group" "$CACHE_DIRECTORY"; done
while read -r line; do export "$line"; done < <(value Environment)
file=$(value EnvironmentFile)
[ ! -e "$file" ] || . "$file"
caps=-all$(value AmbientCapabilities | sed 's/^CAP_\(.*\)/,+\L\1/')
exec setpriv --pdeathsig KILL --reuid "$user" --regid "$group" --init-groups --inh-caps "$caps" --ambient-caps "$caps" $(value ExecStart)
`

// NewMachine returns a machine on host. Its /etc is a copy of the real one, with the given files
// added. env is added to the environment of everything that runs on it.
func NewMachine(t testing.TB, name string, host Host, files map[string]string, env ...string) *Machine {
	t.Helper()
	m := &Machine{Host: host, Dir: t.TempDir(), Units: map[string]*Process{}, t: t, name: name, root: t.TempDir()}
	m.env = append([]string{
		"MACHINE=" + name, "ROOT=" + m.root, "HOME=" + m.root, "XDG_CACHE_HOME=", "XDG_CONFIG_HOME=", "RINGMOD_PROFILE=", "GOPROXY=", "GOCACHE=" + buildCache(t),
	}, env...)
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", "/etc", m.root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for name, text := range files {
		m.write("etc/"+name, text)
	}
	m.write("usr/local/bin/README", "of "+name+"\n")
	m.write("var/lib/README", "of "+name+"\n")
	m.write(".config/go/telemetry/mode", "off\n") // disables telemetry; see NewGo
	return m
}

func (m *Machine) write(name, text string) {
	m.t.Helper()
	file := filepath.Join(m.root, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
		m.t.Fatal(err)
	}
}

// Run executes a shell script and then starts the units that it enabled or restarted. It returns
// the combined output, and an error if a command failed.
func (m *Machine) Run(text string) (string, error) {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), m.shell(text)[0], m.shell(text)[1:]...)
	cmd.Dir, cmd.Env = m.Dir, append(os.Environ(), m.env...)
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	err := startCommand(cmd, m.Host)
	if err == nil {
		err = cmd.Wait()
	}
	crash.Check(m.t, "a command on "+m.name, out.String())
	started := filepath.Join(m.root, "started")
	units, _ := os.ReadFile(started)
	_ = os.Remove(started)
	for unit := range strings.FieldsSeq(string(units)) {
		m.StartUnit(unit)
	}
	return out.String(), err
}

// StartUnit starts or restarts an installed unit and waits until it prints that it is ready.
func (m *Machine) StartUnit(unit string) {
	m.t.Helper()
	if p := m.Units[unit]; p != nil && p.Running() {
		p.Stop()
	}
	m.Units[unit] = launch(m.t, m.name, m.Host, m.env, append(m.shell(unitShell), unit))
}

func (m *Machine) shell(text string) []string {
	return []string{"unshare", "--mount", "--uts", "bash", "-c", machineShell + text, m.name}
}

// StartContainer imitates the container image by running the installed ringmod as the unprivileged
// user 65534, with env added to the environment. It waits until ringmod is ready.
func (m *Machine) StartContainer(env []string, args ...string) *Process {
	m.t.Helper()
	shell := m.shell(`exec setpriv --pdeathsig KILL --reuid 65534 --regid 65534 --clear-groups ringmod "$@"`)
	return launch(m.t, m.name, m.Host, slices.Concat(m.env, env), slices.Concat(shell, args))
}

// StartPrometheus imitates the Prometheus container image: it runs a real Prometheus with the
// configuration in /etc/prometheus.
func (m *Machine) StartPrometheus() *Prometheus {
	m.t.Helper()
	shell := m.shell(`exec "$@"`)
	cmd := exec.Command(shell[0], slices.Concat(shell[1:], []string{
		NeedPrometheus(m.t), "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/var/lib/prometheus",
	})...)
	cmd.Env = append(os.Environ(), m.env...)
	startAndWaitForAddr(m.t, m.Host, cmd)
	p := &Prometheus{t: m.t, URL: "http://" + m.IP().String() + ":9090"}
	p.client.Transport = &http.Transport{DialContext: m.Dial}
	m.t.Cleanup(p.client.CloseIdleConnections)
	return p
}
