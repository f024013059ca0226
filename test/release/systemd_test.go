//go:build linux

package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// trialScript runs on a machine booted with systemd. It upgrades the package while a client opens a
// new connection for each request, and then removes the package.
const trialScript = `exec >/root/printed 2>&1
systemctl start ringmod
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

// trialUnit runs trialScript after boot and then powers the machine off.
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
	m.run(`sed -i 's/^#upstream:.*/upstream: off/; s/^#sumdb:.*/sumdb: off/' /etc/ringmod/config.yaml
rm -rf /usr/local/bin/systemctl /etc/systemd/system/*.wants /etc/machine-id
touch /etc/machine-id
mkdir /etc/systemd/system/multi-user.target.wants
ln -s ../trial.service /etc/systemd/system/multi-user.target.wants/`)
	for name, text := range map[string]string{"root/trial.sh": trialScript, "etc/systemd/system/trial.service": trialUnit} {
		if err := os.WriteFile(filepath.Join(m.root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run(t, `umount "$ROOT/dev" "$ROOT/run" "$ROOT/proc"`, "ROOT="+m.root) // systemd-nspawn mounts its own
	// Boot a container whose only network interface is loopback.
	cmd := exec.CommandContext(t.Context(), "systemd-nspawn", "--directory="+m.root, "--boot", "--private-network", "--register=no", "--keep-unit")
	cmd.WaitDelay = time.Second
	deadline := time.AfterFunc(5*time.Minute, func() { _ = cmd.Process.Kill() })
	defer deadline.Stop()
	console, err := cmd.CombinedOutput()
	printed, _ := os.ReadFile(filepath.Join(m.root, "root/printed"))
	for _, want := range []string{"\nanswers: 200\n", "\nuser: ringmod\n", "\nrestarted\n", "\nthen: inactive\n"} {
		if !strings.Contains(string(printed), want) {
			t.Errorf("no %q in\n%s\n%v, console output:\n%s", want, printed, err, console[max(0, len(console)-2000):])
		}
	}
}
