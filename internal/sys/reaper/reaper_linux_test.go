package reaper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	asInit  = "REAPER_TEST_AS_INIT"
	success = 42
)

func TestMain(m *testing.M) {
	if os.Getenv(asInit) == "" {
		os.Exit(m.Run())
	}
	os.Exit(Run(func() int {
		if err := leaveOrphans(); err != nil {
			fmt.Println(err)
			return 1
		}
		return success
	}))
}

// leaveOrphans fails if a command loses its exit status, or its orphan is not reaped.
func leaveOrphans() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for range 20 {
		out, err := exec.CommandContext(ctx, "sh", "-c", "(while kill -0 $$; do :; done) 2>/dev/null & echo $!; exit 3").Output()
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 3 {
			return fmt.Errorf("want exit status 3: %w", err)
		}
		orphan, err := strconv.Atoi(strings.TrimSpace(string(out)))
		if err != nil {
			return err
		}
		for syscall.Kill(orphan, 0) == nil { // this succeeds for a zombie
			select {
			case <-time.After(time.Millisecond):
			case <-ctx.Done():
				return fmt.Errorf("process %d was not reaped", orphan)
			}
		}
	}
	return nil
}

func TestProcessOneReapsOrphansAndKeepsExitStatuses(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), asInit+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
	}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Skipf("%v: needs user namespaces", err)
	}
	if got := cmd.ProcessState.ExitCode(); got != success {
		t.Errorf("exit status %d, want %d: %s", got, success, out)
	}
}
