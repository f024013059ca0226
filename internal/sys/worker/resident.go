package worker

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// Serve returns immediately unless a [Resident] with the same argument started this process. In that
// case it calls handle for each request, and exits when the parent does.
func Serve[Request, Result any](argument string, handle func(Request) Result) {
	if len(os.Args) != 2 || os.Args[1] != argument {
		return
	}
	in, out := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)
	var memory int64
	exitOn(in.Decode(&memory))
	limitMemory(memory)
	for {
		var request Request
		exitOn(in.Decode(&request))
		stop := watchMemory(memory)
		result := handle(request)
		stop()
		exitOn(out.Encode(result))
	}
}

// ResidentLimits bounds the resources of a [Resident]. All fields must be positive.
type ResidentLimits struct {
	FirstTimeout time.Duration // elapsed time of a process's first request
	Timeout      time.Duration // elapsed time of a later request, after which it is repeated in a new process
	Idle         time.Duration // time without requests after which the process is ended
	Memory       int64         // bytes that the process may allocate
}

// Resident runs requests in turn in one process, for a handler that is expensive to initialize. It
// starts the process when needed, and replaces one that fails. It is safe for concurrent use.
type Resident[Request, Result any] struct {
	argument string
	limits   ResidentLimits
	root     fs.FS // the root directory, for the memory limits of control groups

	turn    chan struct{} // a lock for the fields below that a context can abandon
	process *process      // nil if none is running
}

// NewResident returns a Resident whose process runs the [Serve] call with the same argument, which
// must look like a flag.
func NewResident[Request, Result any](argument string, limits ResidentLimits) *Resident[Request, Result] {
	return &Resident[Request, Result]{argument: argument, limits: limits, root: os.DirFS("/"), turn: make(chan struct{}, 1)}
}

// Call returns the result of a request. If ctx ends while the request runs, the process is killed.
// An error may match ErrTimeout, ErrLimit or ErrLowMemory.
func (r *Resident[Request, Result]) Call(ctx context.Context, request Request) (result Result, err error) {
	if !work.Send(ctx, r.turn, struct{}{}) {
		return result, context.Cause(ctx)
	}
	defer func() { <-r.turn }()
	if r.process != nil { // it may have been killed or stopped while it was idle
		if result, err = r.call(ctx, request, r.limits.Timeout); err == nil || ctx.Err() != nil {
			return result, err
		}
	}
	if err := r.start(ctx); err != nil {
		return result, err
	}
	return r.call(ctx, request, r.limits.FirstTimeout)
}

// call sends a request to the process, and stops it after an error.
func (r *Resident[Request, Result]) call(ctx context.Context, request Request, timeout time.Duration) (result Result, err error) {
	p := r.process
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, ErrTimeout)
	defer cancel()
	spare := context.AfterFunc(ctx, p.kill)
	if err = p.requests.Encode(request); err == nil {
		err = p.results.Decode(&result)
	}
	if spare() && err == nil {
		p.idle.Reset(r.limits.Idle)
		return result, nil
	}
	r.stop()
	if ctx.Err() != nil {
		return result, context.Cause(ctx)
	}
	err = fmt.Errorf("%w (%s): %q", ErrLimit, p.cmd.ProcessState, p.stderr.data)
	if p.memory < r.limits.Memory {
		err = fmt.Errorf("%w: %w", ErrLowMemory, err)
	}
	return result, err
}

type process struct {
	cmd      *exec.Cmd
	kill     context.CancelFunc
	memory   int64
	requests *gob.Encoder
	results  *gob.Decoder
	stderr   prefixWriter
	idle     *time.Timer
}

func (r *Resident[Request, Result]) start(ctx context.Context) (err error) {
	p := &process{memory: memoryShare(r.root, r.limits.Memory, 1)}
	if p.memory < minMemory {
		return ErrLowMemory
	}
	ctx, kill := context.WithCancel(context.WithoutCancel(ctx)) // the process outlives the request
	var stdin io.Writer
	var stdout io.Reader
	if p.cmd, stdin, stdout, err = command(ctx, r.argument, &p.stderr); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		kill()
		return fmt.Errorf("start the worker process: %w", err)
	}
	p.kill, p.requests, p.results = kill, gob.NewEncoder(stdin), gob.NewDecoder(stdout)
	p.idle = time.AfterFunc(r.limits.Idle, r.Close)
	r.process = p
	_ = p.requests.Encode(p.memory) // if the process has exited, the first request fails
	return nil
}

func (r *Resident[Request, Result]) stop() {
	if p := r.process; p != nil {
		p.idle.Stop()
		p.kill()
		_ = p.cmd.Wait()
		r.process = nil
	}
}

// Close waits for the current request and ends the process. A later Call starts another one.
func (r *Resident[Request, Result]) Close() {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	r.stop()
}
