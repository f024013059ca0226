package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/poll"
)

// logTail is how much of each process's log a failed test prints, in bytes.
const logTail = 16 << 10

// Host is a separate network environment in which processes can run, such as a network namespace
// from package wan.
type Host interface {
	// IP returns the address that the host's processes listen on.
	IP() netip.Addr
	// Enter moves the calling thread to the host until leave is called. The goroutine must be
	// locked to its thread.
	Enter() (leave func() error, err error)
	// Dial opens a connection from the host.
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
}

// Process is a ringmod child process. An address field is empty if the process has no such
// listener.
//
// The test fails if the process reports a panic or a data race, even one that it survives. It also
// fails if the process exits without [Process.Stop], [Process.Kill] or [Process.Wait].
type Process struct {
	Name   string // node ID in a Cluster, otherwise a descriptive name
	HTTP   string // host:port of the GOPROXY listener
	GRPC   string // host:port of the node's gRPC listener
	Gossip string // host:port of the gossip listener
	Admin  string // host:port of the admin listener (/metrics)

	t      testing.TB
	host   Host
	cmd    *exec.Cmd
	client http.Client
	done   chan struct{} // closed when the process has exited

	mu        sync.Mutex
	log       strings.Builder
	err       error    // result of cmd.Wait
	killed    bool     // Kill was called while the process ran
	orphans   children // its children at the time of Kill
	explained bool     // the test has the exit status from Wait, or has failed with a crash report
}

// launch starts command and waits until it prints that it is ready. The command must be ringmod or
// a wrapper that execs it. The process inherits the given files as descriptors 3 and up.
func launch(t testing.TB, name string, host Host, env, command []string, files ...*os.File) *Process {
	t.Helper()
	if !confighome.IsIsolated() {
		t.Fatal("the server would create keys in the developer's home: call systest.Main or confighome.Isolate in TestMain")
	}
	p := &Process{Name: name, t: t, host: host, cmd: exec.Command(command[0], command[1:]...), done: make(chan struct{})}
	p.client.Transport = &http.Transport{DialContext: p.dial, MaxIdleConnsPerHost: 64}
	p.cmd.Env = slices.Concat(environ(), []string{"CACHE_DIRECTORY=" + t.TempDir()}, env) // keeps the process out of the developer's real cache directory
	p.cmd.ExtraFiles = files
	p.cmd.Stderr = p
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := startCommand(p.cmd, host); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.cleanup)
	ready := make(chan string, 1)
	go p.watch(stdout, ready)
	poll.Until(t, startTimeout, p.Name+" to start", func() error {
		select {
		case line := <-ready:
			p.parse(line)
			return nil
		case <-p.done:
			return poll.Permanent(errors.New("it exited"))
		case <-time.After(time.Second):
			return errors.New("it has printed no ready line")
		}
	})
	return p
}

// watch reads the process's stdout. It passes the line that lists the listen addresses to the ready
// channel. When the process exits, watch checks its log, records the result and closes p.done.
func (p *Process) watch(stdout io.Reader, ready chan<- string) {
	lines := bufio.NewScanner(stdout)
	var addrs Process
	for lines.Scan() {
		if line, ok := strings.CutPrefix(lines.Text(), "ready "); ok {
			addrs.parse(line)
			ready <- line
		}
	}
	err := p.cmd.Wait()
	reserve.Retire(addrs.HTTP, addrs.GRPC, addrs.Gossip, addrs.Admin)
	crashed := crash.Check(p.t, p.Name, p.Log())
	p.mu.Lock()
	p.err, p.explained = err, crashed
	p.mu.Unlock()
	close(p.done)
}

func (p *Process) parse(line string) {
	for field := range strings.FieldsSeq(line) {
		switch key, value, _ := strings.Cut(field, "="); key {
		case "http":
			p.HTTP = value
		case "grpc":
			p.GRPC = value
		case "gossip":
			p.Gossip = value
		case "admin":
			p.Admin = value
		}
	}
}

func (p *Process) cleanup() {
	p.Kill()
	p.client.CloseIdleConnections()
	if !p.exitWasExpected() {
		p.t.Errorf("%s exited unexpectedly (%v); a test that expects this must call Wait", p.Name, p.cmd.ProcessState)
	}
	if p.t.Failed() {
		// Not Logf: .ci/again treats any message after a timeout as another failure.
		log := p.Log()
		fmt.Fprintf(p.t.Output(), "end of the log of %s (pid %d):\n%s\n", p.Name, p.PID(), log[max(0, len(log)-logTail):])
	}
	// A git or go command could otherwise write to the test's directories while they are being removed.
	poll.Until(p.t, startTimeout, "the children of "+p.Name+" to exit", p.orphans.kill)
}

// exitWasExpected may be called only after the process has exited.
func (p *Process) exitWasExpected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	status, _ := p.cmd.ProcessState.Sys().(syscall.WaitStatus)
	return p.explained || p.killed && status.Signal() == syscall.SIGKILL
}

func (p *Process) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if p.host != nil {
		return p.host.Dial(ctx, network, addr)
	}
	return (&net.Dialer{}).DialContext(ctx, network, addr)
}

// Client returns an HTTP client that reaches the process, wherever it runs.
func (p *Process) Client() *http.Client { return &p.client }

// Conn returns a gRPC connection to the node, as an operator if the node has the test's automatic keys.
// It is closed when the test ends.
func (p *Process) Conn() *grpc.ClientConn {
	p.t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+p.GRPC, append(wire.DialOptions(&wire.Pool{}, wire.Near),
		grpc.WithTransportCredentials(Credentials(p.t, p.dial)),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return p.dial(ctx, "tcp", addr) }))...)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Write appends b to the process's log. The process's standard error is written through it.
func (p *Process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(b)
}

// Log returns what the process has logged so far.
func (p *Process) Log() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.String()
}

// URL returns the process's base URL, for use as GOPROXY.
func (p *Process) URL() string { return "http://" + p.HTTP }

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Running reports whether the process has not exited yet.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Stop sends SIGTERM and waits. It fails the test if the process hangs or exits with an error.
func (p *Process) Stop() {
	p.t.Helper()
	if !p.Running() && !p.exitWasExpected() {
		p.t.Fatalf("%s exited before it was stopped (%v)", p.Name, p.cmd.ProcessState)
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if err := p.Wait(); err != nil {
		p.t.Fatalf("%s stopped with %v:\n%s", p.Name, err, p.Log())
	}
}

// Wait waits for the process to exit and returns the result of [exec.Cmd.Wait]. It fails the test
// if that takes more than one minute.
func (p *Process) Wait() error {
	p.t.Helper()
	poll.Until(p.t, startTimeout, p.Name+" to exit", func() error {
		select {
		case <-p.done:
			return nil
		case <-time.After(time.Second):
			return errors.New("it is still running")
		}
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.explained = true
	return p.err
}

// Kill sends SIGKILL and waits. As after a real crash, the process's children keep running, at most until the test ends.
func (p *Process) Kill() {
	p.mu.Lock()
	if !p.killed && p.cmd.Process.Signal(syscall.SIGSTOP) == nil { // so that it starts no more children
		p.orphans = childrenOf(p.PID())
	}
	p.killed = p.cmd.Process.Kill() == nil || p.killed
	p.mu.Unlock()
	<-p.done
}

// Freeze suspends the process with SIGSTOP until [Process.Thaw]. Its sockets stay open.
func (p *Process) Freeze() { _ = p.cmd.Process.Signal(syscall.SIGSTOP) }

// Thaw resumes a frozen process.
func (p *Process) Thaw() { _ = p.cmd.Process.Signal(syscall.SIGCONT) }

// Metric returns the sum of the values on all lines of /metrics that start with prefix.
func (p *Process) Metric(prefix string) float64 {
	p.t.Helper()
	sum, err := p.metric(prefix)
	if err != nil {
		p.t.Fatalf("metrics of %s: %v", p.Name, err)
	}
	return sum
}

func (p *Process) metric(prefix string) (float64, error) {
	body, err := p.admin("/metrics", startTimeout)
	if err != nil {
		return 0, err
	}
	var sum float64
	for line := range strings.Lines(body) {
		if !strings.HasPrefix(line, prefix) {
			continue
		}
		fields := strings.Fields(line)
		value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			return 0, fmt.Errorf("line %q: %w", line, err)
		}
		sum += value
	}
	return sum, nil
}

// admin returns the response body for path from the admin listener.
func (p *Process) admin(path string, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(p.t.Context(), timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Admin+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}

// PeakRSS returns the largest resident set that the process has had, in bytes.
func (p *Process) PeakRSS() int64 {
	p.t.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	if err != nil {
		p.t.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		if rest, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			if err != nil {
				p.t.Fatal(err)
			}
			return kib << 10
		}
	}
	p.t.Fatal("no VmHWM in /proc")
	return 0
}
