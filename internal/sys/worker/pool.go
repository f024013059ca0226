// Package worker runs jobs on untrusted input in child processes of the running binary.
// Unlike a goroutine, a process can be killed and can run out of memory on its own.
//
// A Pool starts a process for each job, and a Resident keeps one for many.
//
// With a Pool, the parent writes one job to the child's standard input and keeps the pipe open. The
// child writes a series of results to standard output, each replacing the previous one, so that a
// child that exceeds a limit leaves a fallback behind. Both directions use encoding/gob.
package worker

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysmem"
	"github.com/ringmod/ringmod/internal/work"
)

// argument selects worker mode. It looks like a flag so that a binary that does not
// call Main, such as a test, exits instead of running again.
const argument = "--render-worker"

// Errors that Run returns.
var (
	ErrBusy    = errors.New("too many jobs are waiting for a worker process")
	ErrClosed  = errors.New("the worker pool is closed")
	ErrTimeout = errors.New("the worker process timed out")
	ErrLimit   = errors.New("the worker process exceeded a limit")
	// ErrLowMemory means that a job may have failed only because its container is short of memory.
	ErrLowMemory = errors.New("the container has too little free memory for the worker process")
)

// minMemory is the lowest memory limit with which a process is started.
const minMemory = 16 << 20

// Limits bounds the resources of a pool. All fields must be positive.
type Limits struct {
	Workers int           // concurrent processes
	Queue   int           // jobs waiting for a process
	Wait    time.Duration // time in the queue
	Timeout time.Duration // elapsed time of a process
	CPU     time.Duration // CPU time of a process, in whole seconds; Unix only
	Memory  int64         // bytes that a process may allocate
	Output  int64         // bytes in all results of a job
}

// Pool starts one process per job.
type Pool struct {
	limits   Limits
	root     fs.FS         // the root directory, for the memory limits of control groups
	admitted chan struct{} // one element per running or waiting job
	running  chan struct{}

	mu     sync.Mutex // orders jobs.Add before jobs.Wait
	jobs   sync.WaitGroup
	closed *work.Latch
}

// job is the message from parent to child.
type job[Request any] struct {
	Limits  Limits
	File    string
	Request Request
}

// NewPool returns a pool. It starts no process until the first job.
func NewPool(limits Limits) *Pool {
	return &Pool{
		limits:   limits,
		root:     os.DirFS("/"),
		admitted: make(chan struct{}, limits.Workers+limits.Queue),
		running:  make(chan struct{}, limits.Workers),
		closed:   work.NewLatch(),
	}
}

// Close kills the running processes and waits for them to exit.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed.Open()
	p.mu.Unlock()
	p.jobs.Wait()
}

// admit reserves a place in the queue.
func (p *Pool) admit() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed.IsOpen() {
		return ErrClosed
	}
	if !work.TrySend(p.admitted, struct{}{}) {
		return ErrBusy
	}
	p.jobs.Add(1)
	return nil
}

// Run passes a request and a file to the handler given to Main, in a new process, and
// returns the last result. With ErrTimeout, ErrLimit and ErrLowMemory, it returns the last
// result, if any, that arrived before the process ended.
func Run[Result, Request any](ctx context.Context, p *Pool, file *os.File, request Request) (*Result, error) {
	if err := p.admit(); err != nil {
		return nil, err
	}
	defer p.jobs.Done()
	defer func() { <-p.admitted }()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		if work.Await(ctx, p.closed.Opened()) {
			cancel(ErrClosed)
		}
	}()
	select {
	case p.running <- struct{}{}:
		defer func() { <-p.running }()
	case <-time.After(p.limits.Wait):
		return nil, ErrBusy
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	limits := p.limits
	if limits.Memory = memoryShare(p.root, limits.Memory, limits.Workers); limits.Memory < minMemory {
		return nil, ErrLowMemory
	}
	result, err := execute[Result](ctx, file, job[Request]{limits, file.Name(), request})
	if errors.Is(err, ErrLimit) && limits.Memory < p.limits.Memory {
		err = fmt.Errorf("%w: %w", ErrLowMemory, err)
	}
	return result, err
}

// memoryShare returns the memory for one of several workers, at most limit bytes. Kubernetes kills
// the whole container when one of its processes exceeds the container's memory limit, so the workers
// together get at most half of what is free.
func memoryShare(root fs.FS, limit int64, workers int) int64 {
	return min(limit, sysmem.Free(root)/int64(2*workers))
}

// command prepares a worker process, which is killed when ctx ends.
func command(ctx context.Context, argument string, stderr io.Writer) (cmd *exec.Cmd, stdin io.WriteCloser, stdout io.Reader, err error) {
	binary, err := executable()
	if err != nil {
		return nil, nil, nil, err
	}
	cmd = exec.CommandContext(ctx, binary, argument)
	cmd.Args[0] = os.Args[0]
	// Inherit nothing. In cgo builds, each glibc arena would take 64 MiB of the memory limit.
	cmd.Env = []string{"GOMAXPROCS=1", "GOTRACEBACK=none", "MALLOC_ARENA_MAX=1"}
	cmd.Stderr = stderr
	if stdin, err = cmd.StdinPipe(); err != nil {
		return nil, nil, nil, err
	}
	if stdout, err = cmd.StdoutPipe(); err != nil {
		return nil, nil, nil, errors.Join(err, stdin.Close())
	}
	return cmd, stdin, stdout, nil
}

func execute[Result, Request any](ctx context.Context, file *os.File, j job[Request]) (*Result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, j.Limits.Timeout, ErrTimeout)
	defer cancel()
	var stderr prefixWriter
	cmd, stdin, stdout, err := command(ctx, argument, &stderr)
	if err != nil {
		return nil, err
	}
	if err := start(cmd, file); err != nil {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		return nil, fmt.Errorf("start the worker process: %w", err)
	}

	output := &io.LimitedReader{R: stdout, N: j.Limits.Output}
	decoder := gob.NewDecoder(output)
	var ready bool // the child has applied its limits
	if err = gob.NewEncoder(stdin).Encode(j); err == nil {
		err = decoder.Decode(&ready)
	}
	var last *Result
	for err == nil {
		next := new(Result)
		if err = decoder.Decode(next); err == nil {
			last = next
		}
	}
	if errors.Is(err, io.EOF) && output.N > 0 {
		err = cmd.Wait()
	} else {
		_ = cmd.Process.Kill() // it may have exited already
		err = errors.Join(err, cmd.Wait())
	}
	switch {
	case err == nil && last != nil:
		return last, nil
	case ctx.Err() != nil:
		return last, context.Cause(ctx)
	case !ready || err == nil:
		return nil, fmt.Errorf("the worker process did not run the job (%s): %q", cmd.ProcessState, stderr.data)
	}
	return last, fmt.Errorf("%w: %w: %q", ErrLimit, err, stderr.data)
}

// executable returns the path of the running binary. On Linux, the path remains valid
// after an upgrade replaces or removes the file.
func executable() (string, error) {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err == nil {
		return self, nil
	}
	return os.Executable()
}

// prefixWriter keeps the first bytes written to it.
type prefixWriter struct{ data []byte }

func (w *prefixWriter) Write(p []byte) (int, error) {
	const limit = 300
	w.data = append(w.data, p[:min(len(p), limit-len(w.data))]...)
	return len(p), nil
}
