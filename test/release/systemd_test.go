//go:build linux

package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

// upgradeScript upgrades the package while a client opens a
// new connection for each request, and then removes the package.
const upgradeScript = `systemctl start ringmod
until curl -sf http://127.0.0.1:8080/healthz; do sleep 0.1; done
pid=$(systemctl show -p MainPID --value ringmod)
while [ ! -e /root/enough ]; do curl -sS -o /dev/null -w '%{http_code}\n' http://127.0.0.1:8080/healthz; done >/root/codes 2>&1 &
dpkg -i /root/next.deb
until curl -sf http://127.0.0.1:8081/metrics >/root/metrics; do sleep 0.1; done
touch /root/enough
wait
echo "answers: $(sort -u /root/codes)"
echo "user: $(ps -o user= -p "$(systemctl show -p MainPID --value ringmod)")"
[ "$pid" = "$(systemctl show -p MainPID --value ringmod)" ] || echo restarted
dpkg --purge ringmod
echo "then: $(systemctl is-active ringmod)"
`

// failureScript reconfigures or breaks a running server in several ways, and prints the exit status of systemctl, that of a client
// and the state of the unit. It then crashes the server, and restarts it during a slow download.
const failureScript = `get() { curl -sf -m "$1" -o /dev/null http://127.0.0.1:8080/healthz; }
cp /etc/ringmod/config.yaml /root/good
mkdir /etc/systemd/system/ringmod.service.d
repair() {
	cat /root/good >/etc/ringmod/config.yaml
	rm -f /etc/systemd/system/ringmod.service.d/*
	systemctl daemon-reload; systemctl reset-failed; systemctl restart ringmod
}
try() {
	repair; get 20 || echo "not repaired"
	printf "$3" >>"$2"
	systemctl daemon-reload; systemctl restart ringmod
	echo "$1: $? $(get 20; echo $?) $(systemctl is-active ringmod)"
}
try setting /etc/ringmod/config.yaml 'log-lvl: warn\n'
try directory /etc/ringmod/config.yaml 'data-dir: /usr/ringmod\n'
try port /etc/ringmod/config.yaml 'admin-addr: 127.0.0.1:443\n'
try unit /etc/systemd/system/ringmod.service.d/paths.conf '[Service]\nReadWritePaths=/missing\n'
repair
pid=$(systemctl show -p MainPID --value ringmod)
kill -QUIT "$pid"
while [ -e "/proc/$pid" ]; do sleep 0.1; done
echo "crash: $(get 60; echo $?)"
echo "others: $(setpriv --reuid ringmod-gateway --regid ringmod --clear-groups find /var/lib/ringmod -readable 2>/dev/null | wc -l)"

zip=example.com/m/@v/v1.0.0.zip
curl -sfo /dev/null http://127.0.0.1:8080/$zip
curl -sf http://127.0.0.1:8080/$zip | { head -c 1; until [ -e /root/enough ]; do sleep 0.1; done; cat; } >/root/zip &
until [ -s /root/zip ]; do sleep 0.1; done
systemctl restart --no-block ringmod
until [ "$(systemctl is-active ringmod)" = deactivating ]; do sleep 0.1; done
echo "meanwhile: $(for i in $(seq 50); do get 10; echo $?; done | sort -u) $(systemctl is-active ringmod)"
touch /root/enough
wait
echo "slow download: $(cmp /root/zip /srv/upstream/$zip && echo whole)"
`

// trialUnit runs a script after boot and then powers the machine off.
const trialUnit = `[Unit]
After=multi-user.target
[Service]
Type=oneshot
ExecStart=/bin/bash /root/trial.sh
ExecStopPost=/bin/systemctl --no-block poweroff
`

func TestNoRequestFailsDuringAnUpgradeUnderSystemd(t *testing.T) {
	t.Parallel()
	old, next := firstArtifact(t, ".deb"), secondArtifact(t, ".deb")
	m := newMachine(t)
	m.install(old)
	run(t, `cp "$NEXT" "$ROOT/root/next.deb"`, "NEXT="+next, "ROOT="+m.root)
	m.boot(upgradeScript, "answers: 200", "user: ringmod", "restarted", "then: inactive")
}

func TestFailedStartsAndSlowDownloadsLeaveNoClientWaitingUnderSystemd(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.install(firstArtifact(t, ".deb"))
	fake := upstreamtest.NewUnstarted(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 64 << 20}) // exceeds the socket buffers
	m.run("mkdir -p /srv/upstream/example.com/m/@v")
	if err := os.WriteFile(filepath.Join(m.root, "srv/upstream/example.com/m/@v/v1.0.0.zip"), fake.Zip("example.com/m", "v1.0.0"), 0o644); err != nil {
		t.Fatal(err)
	}
	// curl exits with status 7 if the connection is refused.
	m.boot(failureScript, "setting: 1 7 failed", "directory: 1 7 activating", "port: 0 0 active", "unit: 1 7 failed", "crash: 0", "others: 0",
		"meanwhile: 0 deactivating", "slow download: whole")
}

// boot starts the machine with systemd, runs script on it, and checks that it prints the given lines.
func (m *machine) boot(script string, lines ...string) {
	t := m.t
	t.Helper()
	m.run(`sed -i 's|^#upstream:.*|upstream: file:///srv/upstream|; s/^#\(sumdb\|vulndb\):.*/\1: off/' /etc/ringmod/config.yaml
mkdir -p /srv/upstream
rm -rf /usr/local/bin/systemctl /etc/systemd/system/*.wants /etc/machine-id
touch /etc/machine-id
mkdir /etc/systemd/system/multi-user.target.wants
ln -s ../trial.service /etc/systemd/system/multi-user.target.wants/`)
	for name, text := range map[string]string{"root/trial.sh": "exec >/root/printed 2>&1\n" + script, "etc/systemd/system/trial.service": trialUnit} {
		if err := os.WriteFile(filepath.Join(m.root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run(t, `umount "$ROOT/dev" "$ROOT/run" "$ROOT/proc"`, "ROOT="+m.root) // systemd-nspawn mounts its own
	// Boot a container whose only network interface is loopback.
	cmd := exec.CommandContext(t.Context(), "../../.ci/isolate", "timeout", "--kill-after=10s", "5m",
		"systemd-nspawn", "--directory="+m.root, "--boot", "--private-network", "--register=no", "--keep-unit", "--link-journal=no")
	cmd.WaitDelay = time.Second
	console, err := cmd.CombinedOutput()
	printed, _ := os.ReadFile(filepath.Join(m.root, "root/printed"))
	for _, want := range lines {
		if !strings.Contains(string(printed), "\n"+want+"\n") {
			t.Errorf("no %q in\n%s\n%v, console output:\n%s", want, printed, err, console[max(0, len(console)-2000):])
		}
	}
}
