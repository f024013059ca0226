package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness/reserve"
)

// devConsole drives the standard input and output of 'ringmod dev'.
type devConsole struct {
	t     *testing.T
	stdin io.Writer
	out   *bufio.Scanner
}

// waitFor reads output up to the first line that contains substr, and returns that line.
func (d *devConsole) waitFor(substr string) string {
	d.t.Helper()
	for d.out.Scan() {
		if strings.Contains(d.out.Text(), substr) {
			return d.out.Text()
		}
	}
	d.t.Fatalf("ringmod dev exited without printing %q", substr)
	return ""
}

func (d *devConsole) enter(line, want string) {
	d.t.Helper()
	if _, err := io.WriteString(d.stdin, line+"\n"); err != nil {
		d.t.Fatal(err)
	}
	d.waitFor(want)
}

// startDev starts 'ringmod dev'. The returned function stops it and returns its log.
func startDev(t *testing.T, args ...string) (*devConsole, func() string) {
	t.Helper()
	stdin, stdinWriter := io.Pipe()
	out, stdout := io.Pipe()
	ctx, stop := context.WithCancel(t.Context())
	log, err := os.Create(filepath.Join(t.TempDir(), "log")) // a file rather than a buffer, because a killed member may still write to it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	root := rootCommand()
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(log)
	// Reserve the ports, because a stopped member releases them and needs them again to restart.
	root.SetArgs(append([]string{"dev", "--http-addr", reserve.Address(t), "--grpc-addr", reserve.Address(t), "--admin-addr", reserve.Address(t)}, args...))
	timeout := time.AfterFunc(2*time.Minute, func() { _ = out.CloseWithError(errors.New("timed out")) })
	t.Cleanup(func() { timeout.Stop() })
	done := make(chan error, 1)
	go func() {
		done <- root.ExecuteContext(ctx)
		stdout.Close()
	}()
	return &devConsole{t, stdinWriter, bufio.NewScanner(out)}, func() string {
		stop()
		_, _ = io.Copy(io.Discard, out)
		if err := <-done; err != nil {
			t.Errorf("ringmod dev failed: %v", err)
		}
		text, err := os.ReadFile(log.Name())
		if err != nil {
			t.Error(err)
		}
		return string(text)
	}
}

// The cluster must still serve after each console command that acts on a node, and must log no
// errors.
func TestDevConsoleCommandsControlClusterMembers(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	d, stop := startDev(t, "--upstream", fake.URL, "--sumdb", "off", "--log-level", "info")
	goproxy, _, _ := strings.Cut(strings.TrimPrefix(d.waitFor("GOPROXY="), "GOPROXY="), " ")
	checkServing := func() {
		t.Helper()
		resp, err := http.Get(goproxy + "/example.com/m/@v/v1.0.0.zip")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
			t.Errorf("the cluster returned %s, %v", resp.Status, err)
		}
	}
	d.waitFor("Web UI: " + goproxy + "/")
	d.waitFor("ready")
	for _, step := range []struct{ line, want string }{
		{"kill n2", "n2 killed"},
		{"kill n2", "n2 is already stopped"},
		{"status", "Node n2 "},
		{"start n2", "n2 restarted"},
		{"stop n1", "n1 stopped"},
		{"status", "Node n1 "},
		{"start n1", "n1 restarted"},
		{"start n1", "n1 is already running"},
		{"add", "n4 is joining"},
		{"kill g1", "g1 killed"},
		{"start g1", "g1 restarted"},
		{"kil n2", "did you mean kill?"},
		{"stop n9", "unknown member n9"},
		{"start", "specify a member"},
		{"help", "Commands: kill n2"},
	} {
		d.enter(step.line, step.want)
		if !strings.Contains(step.line, "g1") {
			checkServing()
		}
	}
	if log := stop(); strings.Contains(log, `"ERROR"`) {
		t.Errorf("the log has errors:\n%s", log)
	}
}
