// Package render turns the zip of a module version into README, documentation and source views.
// All parsing happens in a child process with time and memory limits, because limiting the input is not
// enough: even a small Markdown table can exhaust memory. The memory limit depends on the control group, because
// Kubernetes kills a whole container that exceeds its limit.
package render

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/rendered"
	"github.com/ringmod/ringmod/internal/sys/syscpu"
	"github.com/ringmod/ringmod/internal/sys/worker"
)

// The arguments and results of a Renderer; see package rendered.
//
//nolint:revive // the types are documented where they are declared
type (
	Links    = rendered.Links
	Overview = rendered.Overview
	Summary  = rendered.Summary
	Readme   = rendered.Readme
	Package  = rendered.Package
	Decl     = rendered.Decl
	Example  = rendered.Example
	Source   = rendered.Source
)

// ErrBusy reports that the queue is full or that a job waited in it for too long.
var ErrBusy = worker.ErrBusy

// Main must be the first call in main, and in TestMain of tests that render.
// In a worker process it runs the job and exits. Otherwise it returns.
func Main() { worker.Main(handle) }

// Config configures a Renderer.
type Config struct {
	Logger *slog.Logger // optional
}

// Renderer renders module zips. It is safe for concurrent use.
//
// Content that exceeds a limit yields a reduced result with Limit set, not an error.
// Names are relative to the module root, which is "". A name that is not in the zip
// yields fs.ErrNotExist.
type Renderer struct {
	log  *slog.Logger
	pool *worker.Pool
}

// New returns a Renderer.
func New(c Config) *Renderer {
	return &Renderer{log: cmp.Or(c.Logger, slog.New(slog.DiscardHandler)), pool: worker.NewPool(defaultLimits())}
}

func defaultLimits() worker.Limits {
	workers := 1
	if syscpu.Count() >= 4 {
		workers = 2
	}
	return worker.Limits{
		Workers: workers,
		Queue:   16,
		Wait:    20 * time.Second,
		Timeout: 20 * time.Second, // well above CPU, because downloads take priority
		CPU:     5 * time.Second,
		Memory:  256 << 20,
		Output:  24 << 20,
	}
}

// Close kills the running worker processes.
func (r *Renderer) Close() { r.pool.Close() }

// Overview returns the README and the packages of a module version.
func (r *Renderer) Overview(ctx context.Context, zipPath string, m module.Version, l Links) (*Overview, error) {
	res, transient, err := r.run(ctx, zipPath, request{overviewView, m, "", l})
	if err != nil {
		return nil, err
	}
	out := cmp.Or(res.Overview, &Overview{Limit: limitNothing})
	out.Transient = transient
	return out, nil
}

// Package returns the documentation and README of a directory, and the packages below it.
func (r *Renderer) Package(ctx context.Context, zipPath string, m module.Version, dir string, l Links) (*Package, error) {
	res, transient, err := r.run(ctx, zipPath, request{packageView, m, dir, l})
	if err != nil {
		return nil, err
	}
	name := fileview.VisibleName(dir)
	out := cmp.Or(res.Package, &Package{Summary: Summary{Dir: name, ImportPath: path.Join(m.Path, name), URL: l.Package(dir)}, Limit: limitNothing})
	out.Transient = transient
	return out, nil
}

// Source returns the listing of a directory or the lines of a file.
func (r *Renderer) Source(ctx context.Context, zipPath string, m module.Version, name string, l Links) (*Source, error) {
	res, transient, err := r.run(ctx, zipPath, request{sourceView, m, name, l})
	if err != nil {
		return nil, err
	}
	out := cmp.Or(res.Source, &Source{Name: fileview.VisibleName(name), Limit: limitNothing})
	out.Transient = transient
	return out, nil
}

// run returns the last result of a job, which is empty if a limit ended the job before its first.
func (r *Renderer) run(ctx context.Context, zipPath string, req request) (res *result, transient bool, err error) {
	file, err := os.Open(zipPath)
	if err != nil {
		return nil, false, fmt.Errorf("open the zip of %s: %v", req.Module, err) //nolint:errorlint // fs.ErrNotExist refers to names in the zip
	}
	defer file.Close() //nolint:errcheck // read-only
	res, err = worker.Run[result](ctx, r.pool, file, req)
	transient = errors.Is(err, worker.ErrTimeout) || errors.Is(err, worker.ErrLowMemory)
	if transient || errors.Is(err, worker.ErrLimit) {
		r.log.InfoContext(ctx, "rendering stopped at a limit", "module", req.Module.String(), "name", req.Name, "err", err)
		res = cmp.Or(res, &result{})
	} else if err != nil {
		return nil, false, err
	}
	switch {
	case res.NotExist:
		return nil, false, &fs.PathError{Op: "render", Path: req.Name, Err: fs.ErrNotExist}
	case res.Error != "":
		return nil, false, fmt.Errorf("read the zip of %s: %s", req.Module, res.Error)
	}
	return res, transient, nil
}
