//go:build unix

package clusterstate

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
)

func TestReadOnlyFileIsNotTrusted(t *testing.T) {
	t.Parallel()
	if os.Getuid() == 0 { // root may write to any file
		rerunAsNobody(t)
		return
	}
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		path := saved(t, cfg)
		running := start(t, cfg)
		if err := errors.Join(os.Chmod(path, 0o400), os.Chmod(cfg.Dir, 0o500)); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = os.Chmod(cfg.Dir, 0o700) }()
		start(t, cfg).wantKnown(false)
		running.receive(&message{Private: "new.example.com"})
		if data, err := os.ReadFile(path); err != nil || len(data) > 0 {
			t.Errorf("the outdated file has %d bytes, %v", len(data), err)
		}
	})
}

// rerunAsNobody runs the calling test in a process without privileges.
func rerunAsNobody(t *testing.T) {
	t.Helper()
	binary := "/proc/self/exe" // only root may enter the directory of the test binary
	if _, err := os.Stat(binary); err != nil {
		t.Skip("needs /proc, or a user other than root")
	}
	cmd := exec.CommandContext(t.Context(), binary, "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{"TMPDIR=/tmp"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("as user 65534: %v\n%s", err, out)
	}
}
