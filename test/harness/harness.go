// Package harness runs the real ringmod binary in child processes for tests. Servers listen on loopback
// ports that the kernel assigns. The harness stops every process that it starts, by PID.
package harness

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// startTimeout is how long a process may take to print its ready line. It is a
// deadline for broken builds, not a measurement.
const startTimeout = 60 * time.Second

// Serve starts "ringmod serve" on free ports and waits for its ready line. The
// test ends it.
func Serve(t testing.TB, flags ...string) *Process {
	t.Helper()
	return ServeEnv(t, nil, flags...)
}

// ServeEnv is Serve with env on top of the environment of the test.
func ServeEnv(t testing.TB, env []string, flags ...string) *Process {
	t.Helper()
	return ServeProgram(t, Binary(t), env, flags...)
}

// ServeProgram is ServeEnv with a ringmod that was built elsewhere.
func ServeProgram(t testing.TB, binary string, env []string, flags ...string) *Process {
	t.Helper()
	return launch(t, "serve", nil, env, append([]string{binary}, serveArgs(flags)...))
}

func serveArgs(flags []string) []string {
	return append([]string{
		"serve", "--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0",
	}, flags...)
}

// ServeFiles is Serve in a process that may have so many files open.
func ServeFiles(t testing.TB, files int, flags ...string) *Process {
	t.Helper()
	limited := []string{"sh", "-c", `ulimit -n "$0" && exec "$@"`, strconv.Itoa(files), Binary(t)}
	return launch(t, "serve", nil, nil, append(limited, serveArgs(flags)...))
}

// Start runs any command that serves, with env on top of the environment of the test, and waits
// for its ready line. The test ends it.
func Start(t testing.TB, env []string, args ...string) *Process {
	t.Helper()
	return launch(t, args[0], nil, env, append([]string{Binary(t)}, args...))
}

// Dev starts "ringmod dev" on free ports, waits for its ready line, and ends it with
// the test. Its temporary data goes below the folder tmp.
func Dev(t testing.TB, tmp string, flags ...string) *Process {
	t.Helper()
	args := append([]string{"dev", "--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0"}, flags...)
	return launch(t, "dev", nil, []string{"TMPDIR=" + tmp}, append([]string{Binary(t)}, args...))
}

// Run executes a ringmod command that is expected to end by itself and returns
// its exit status and what it printed. A server defaults to free ports and a temporary data
// directory, so that it fails for the expected reason even while the developer runs one.
func Run(t testing.TB, env []string, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	if len(args) > 0 && slices.Contains([]string{"serve", "node", "gateway"}, args[0]) {
		env = append([]string{
			"RINGMOD_DEFAULT_HTTP_ADDR=127.0.0.1:0", "RINGMOD_DEFAULT_GRPC_ADDR=127.0.0.1:0", "RINGMOD_DEFAULT_ADMIN_ADDR=127.0.0.1:0",
			"RINGMOD_DEFAULT_GOSSIP_ADDR=127.0.0.1:0", "RINGMOD_DEFAULT_DATA_DIR=" + t.TempDir(), "CACHE_DIRECTORY=" + t.TempDir(),
		}, env...)
	}
	return RunProgram(t, Binary(t), env, args...)
}

// RunProgram is Run with a ringmod that was built elsewhere.
func RunProgram(t testing.TB, binary string, env []string, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	status, stdout, stderr, err := run(ctx, binary, nil, env, args)
	if err != nil {
		t.Fatal(err)
	}
	return status, stdout, stderr
}

// Command executes a ringmod command that asks the process, where the process runs, until
// ctx is done. It returns the exit status, -1 if it had none, and all that was
// printed.
func (p *Process) Command(ctx context.Context, args ...string) (status int, text string) {
	p.t.Helper()
	status, stdout, stderr, err := run(ctx, Binary(p.t), p.host, nil, append(args, "--addr", p.GRPC))
	if err != nil {
		return -1, stdout + stderr + err.Error()
	}
	return status, stdout + stderr
}

func run(ctx context.Context, binary string, host Host, env, args []string) (status int, stdout, stderr string, err error) {
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), env...)
	var out, errOut strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err = startCommand(cmd, host); err == nil {
		err = cmd.Wait()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		status, err = exit.ExitCode(), nil
	}
	return status, out.String(), errOut.String(), err
}
