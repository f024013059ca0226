package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// startTimeout limits the wait for a server to become ready or to store a file.
const startTimeout = time.Minute

// process is a server that runs as a child process.
type process struct {
	addr   string            // host:port of its HTTP listener
	ready  map[string]string // listener addresses that it printed at startup, by name (see parseReady)
	cmd    *exec.Cmd
	log    *tail
	cancel context.CancelFunc
	done   chan struct{} // closed when the process has exited
}

// spawn starts a child process. When ctx is done or stop is called, the process gets SIGTERM,
// followed by SIGKILL after 10 s.
func spawn(ctx context.Context, name string, args ...string) (*process, error) {
	ctx, cancel := context.WithCancel(ctx)
	p := &process{cancel: cancel, log: newTail(), done: make(chan struct{})}
	p.cmd = exec.CommandContext(ctx, name, args...)
	p.cmd.Env = append(os.Environ(), "RINGMOD_CACHE_DIR=off") // leave the user's cache directory alone
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Cancel = func() error { return p.cmd.Process.Signal(syscall.SIGTERM) }
	p.cmd.WaitDelay = 10 * time.Second
	if err := p.cmd.Start(); err != nil {
		cancel()
		return nil, fmt.Errorf("starting %s: %w", filepath.Base(name), err)
	}
	go func() {
		defer close(p.done)
		_ = p.cmd.Wait() // ignored, because the exit status after SIGTERM varies by server
	}()
	return p, nil
}

func (p *process) pid() int { return p.cmd.Process.Pid }

// stop terminates the server and waits for it to exit.
func (p *process) stop() {
	p.cancel()
	<-p.done
}

// logTail returns the end of the server's output.
func (p *process) logTail() string { return p.log.String() }

// await polls until ready returns true. If ctx is done or startTimeout passes first, it stops the
// process. In that case, or if the process exits, it returns an error with the latest output.
func (p *process) await(ctx context.Context, ready func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !ready() {
		select {
		case <-tick.C:
		case <-p.done:
			return fmt.Errorf("%s ended at once: %s", filepath.Base(p.cmd.Path), p.logTail())
		case <-ctx.Done():
			p.stop()
			return fmt.Errorf("%s was not ready in %s: %s", filepath.Base(p.cmd.Path), startTimeout, p.logTail())
		}
	}
	return nil
}

// serveConfig configures a "ringmod serve" process.
type serveConfig struct {
	dataDir  string
	upstream string // GOPROXY syntax; ignored when offline
	sumdb    string // name of the checksum database, or "off"
	offline  bool
	flags    []string // additional flags
}

func (b *bench) startRingmod(ctx context.Context, cfg serveConfig) (*process, error) {
	const free = "127.0.0.1:0"
	args := []string{
		"serve", "--http-addr", free, "--grpc-addr", free, "--gossip-addr", free, "--admin-addr", free,
		"--data-dir", cfg.dataDir, "--sumdb", cfg.sumdb, "--log-level", b.logLevel,
	}
	if cfg.offline {
		args = append(args, "--offline")
	} else {
		args = append(args, "--upstream", cfg.upstream)
	}
	return b.spawnRingmod(ctx, append(args, cfg.flags...))
}

func (b *bench) spawnRingmod(ctx context.Context, args []string) (*process, error) {
	if !slices.Contains(args, "--cluster-key-file") && !slices.Contains(args, "--insecure") {
		args = append(slices.Clip(args), "--insecure") // automatic keys would add mTLS, and a file in the user's home
	}
	if len(b.env) == 0 {
		return spawnReady(ctx, b.ringmod, args...)
	}
	return spawnReady(ctx, "env", slices.Concat(b.env, []string{b.ringmod}, args)...)
}

// spawnReady starts a server, waits until it prints "ready NAME=ADDR ...", and records the
// addresses.
func spawnReady(ctx context.Context, name string, args ...string) (*process, error) {
	p, err := spawn(ctx, name, args...)
	if err != nil {
		return nil, err
	}
	err = p.await(ctx, func() bool { p.ready = p.log.readyAddrs(); return p.ready != nil })
	p.addr = p.ready["http"]
	return p, err
}

// parseReady returns the addresses in a line of the form "ready http=ADDR grpc=ADDR ...", or nil
// for any other line.
func parseReady(line string) map[string]string {
	fields := strings.Fields(line)
	if len(fields) < 2 || fields[0] != "ready" {
		return nil
	}
	addrs := map[string]string{}
	for _, f := range fields[1:] {
		name, addr, ok := strings.Cut(f, "=")
		if !ok {
			return nil
		}
		addrs[name] = addr
	}
	return addrs
}

// freeAddr returns a loopback address whose port is currently unused but not reserved.
func freeAddr() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer l.Close()
	return l.Addr().String(), nil
}

// tail is an io.Writer that keeps the end of a child process's output, and the addresses in the
// first "ready ..." line of that output.
type tail struct {
	mu    sync.Mutex
	text  []byte
	line  []byte            // incomplete last line
	ready map[string]string // addresses from the ready line
}

const tailSize = 4 << 10

func newTail() *tail { return &tail{} }

// Write implements io.Writer; it never fails.
func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.line = append(t.line, p...)
	for {
		line, rest, found := bytes.Cut(t.line, []byte("\n"))
		if !found {
			break
		}
		if addrs := parseReady(string(line)); t.ready == nil {
			t.ready = addrs
		}
		t.line = rest
	}
	if t.text = append(t.text, p...); len(t.text) > 16*tailSize {
		t.text = append(t.text[:0], t.text[len(t.text)-tailSize:]...)
	}
	return len(p), nil
}

func (t *tail) readyAddrs() map[string]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ready
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.text[max(0, len(t.text)-tailSize):]))
}

// awaitFiles waits until all paths exist under root and are not empty. A server may respond shortly
// before it stores the file.
func awaitFiles(ctx context.Context, root string, paths ...string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for _, path := range paths {
		for {
			info, err := os.Stat(filepath.Join(root, filepath.FromSlash(path)))
			if err == nil && info.Size() > 0 {
				break
			}
			select {
			case <-ctx.Done():
				return errors.Join(fmt.Errorf("nginx cannot serve the same tree: %s is not below %s", path, root), err)
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
	return nil
}
