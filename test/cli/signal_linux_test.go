package cli

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/test/harness"
)

// SIGHUP shuts a process down like SIGTERM, unless it was started with the signal ignored, as by
// nohup.
func TestSIGHUPStopsTheServerUnlessItWasIgnoredAtStartup(t *testing.T) {
	t.Parallel()
	// Children inherit ignored signals but not handled ones. Handle SIGHUP in case the test itself
	// runs under nohup.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--offline", "--sumdb", "off")
	if err := syscall.Kill(p.PID(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if err := p.Wait(); err != nil || !strings.Contains(p.Log(), `"msg":"stopped"`) {
		t.Errorf("exited with %v, want a graceful shutdown:\n%s", err, p.Log())
	}

	cmd := exec.CommandContext(t.Context(), "sh", "-c", `trap "" HUP; exec "$0" "$@"`, harness.Binary(t), "serve", "--http-addr", "127.0.0.1:0",
		"--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--data-dir", t.TempDir(), "--offline", "--sumdb", "off")
	stderr := new(strings.Builder)
	cmd.Stderr = stderr
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), "SigIgn:")
	var ignored uint64
	if _, err := fmt.Sscanf(rest, "%x", &ignored); err != nil || ignored&(1<<(syscall.SIGHUP-1)) == 0 {
		t.Errorf("ignored signals under nohup: %x, %v, want SIGHUP among them", ignored, err)
	}
	if err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()); err != nil {
		t.Errorf("%v:\n%s", err, stderr)
	}
	crash.Check(t, "serve", stderr.String())
}
