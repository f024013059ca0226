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

	"golang.org/x/sys/unix"

	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/test/harness"
)

func TestSIGHUPStopsOnlyAServerWithATerminalAndWithoutNohup(t *testing.T) {
	t.Parallel()
	// Children inherit ignored signals but not handled ones. Handle SIGHUP in case the test itself
	// runs under nohup.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
	for _, tt := range []struct {
		name, prelude   string
		terminal, stops bool
	}{
		{name: "terminal", terminal: true, stops: true},
		{name: "nohup", prelude: `trap "" HUP; `, terminal: true},
		{name: "service"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "sh", "-c", tt.prelude+`exec "$0" "$@"`, harness.Binary(t), "serve", "--http-addr", "127.0.0.1:0",
				"--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--data-dir", t.TempDir(), "--offline", "--sumdb", "off")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: tt.terminal}
			if tt.terminal {
				cmd.Stdin = newControllingTerminal(t)
			}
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
			ignored := ignoresSIGHUP(t, cmd.Process.Pid)
			if ignored == tt.stops {
				t.Errorf("SIGHUP is ignored: %t, want %t", ignored, !tt.stops)
			}
			err = cmd.Process.Signal(syscall.SIGHUP)
			if ignored {
				err = errors.Join(err, cmd.Process.Signal(syscall.SIGTERM))
			}
			if err := errors.Join(err, cmd.Wait()); err != nil || !strings.Contains(stderr.String(), "stopped") {
				t.Errorf("exited with %v, want a graceful shutdown:\n%s", err, stderr)
			}
			crash.Check(t, "serve", stderr.String())
		})
	}
}

func ignoresSIGHUP(t *testing.T, pid int) bool {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), "SigIgn:")
	var ignored uint64
	if _, err := fmt.Sscanf(rest, "%x", &ignored); err != nil {
		t.Fatal(err)
	}
	return ignored&(1<<(syscall.SIGHUP-1)) != 0
}

// newControllingTerminal returns the child's end of a pseudo-terminal that no session uses yet.
func newControllingTerminal(t *testing.T) *os.File {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { master.Close() })
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err := errors.Join(err, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { terminal.Close() })
	return terminal
}
