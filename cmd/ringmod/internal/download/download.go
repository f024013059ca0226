// Package download fills the module cache with a project's dependencies, concurrently.
//
// It verifies each file as the go command would, against go.sum or the checksum database. The caller
// runs "go mod download" afterwards, which fetches the rest, updates go.sum and reports errors, so
// the result is that of the go command.
//
// That includes a flaw of Go 1.26.8: after a failed checksum database lookup, "go mod download" adds the hash of the
// unverified go.mod file to go.sum, and trusts it in the next run.
//
// Package proxyclient selects proxies and retries requests, and package modcache writes the files and detects
// damaged ones.
package download

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modcache"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/proxyclient"
	"github.com/ringmod/ringmod/internal/target"
)

// DefaultParallel is the default of Downloader.Parallel.
const DefaultParallel = 32

const maxInfo = 1 << 20 // bytes

// ErrNoSum means that go.sum has conflicting hashes for a version, or has none and the checksum
// database cannot be used instead.
var ErrNoSum = errors.New("not in go.sum")

// Downloader downloads the dependencies of one project.
type Downloader struct {
	Env *Env
	// Parallel limits the concurrent requests for each of zips, go.mod files and .info files.
	Parallel  int
	UserAgent string

	// Progress may be read while Run is running.
	Progress Progress

	cache    *modcache.Cache
	proxies  *proxyclient.Client
	sums     sums
	lookUp   func(module.Version) (sum, error)
	goMods   sync.Map // maps a module.Version to a func() ([]byte, error) that runs once
	modSlots chan struct{}
	abort    context.CancelCauseFunc
	mu       sync.Mutex
	result   Result
}

// Progress counts module versions and the bytes received.
type Progress struct{ Total, Done, Bytes atomic.Int64 }

// Result describes a run.
type Result struct {
	Downloaded, Cached int
	// Skipped lists the versions that are left to the go command, sorted.
	Skipped []Skipped
}

// Skipped is a version whose source was not added to the cache.
type Skipped struct {
	Module module.Version
	Reason error
}

// SecurityError reports a file from a proxy that does not match go.sum or the checksum database.
type SecurityError struct {
	File    string // such as "example.com/m@v1.0.0/go.mod"
	SumFile string // or the name of the checksum database
	Err     *modcache.MismatchError
}

func (e *SecurityError) Error() string {
	return fmt.Sprintf("SECURITY ERROR: %s: checksum mismatch: downloaded %s, but %s has %s. The download was discarded. "+
		"The version may have been altered at its origin or by a proxy; see 'go help module-auth'", e.File, e.Err.Got, e.SumFile, e.Err.Want)
}

func (e *SecurityError) Unwrap() error { return e.Err }

// ProjectError means that nothing was downloaded, because the project could not be read. The go
// command may be able to, for example if it is newer.
type ProjectError struct{ Err error }

func (e *ProjectError) Error() string { return e.Err.Error() }
func (e *ProjectError) Unwrap() error { return e.Err }

// Run downloads the dependencies. It returns a *SecurityError, ErrForkedSumdb, a *ProjectError or the
// context's error. After any other failure, it skips the version and continues.
func (d *Downloader) Run(ctx context.Context) (Result, error) {
	project, err := d.Env.loadProject()
	if err == nil {
		d.sums, err = readSums(project.SumFiles)
	}
	if err == nil && !filepath.IsAbs(d.Env.GOMODCACHE) {
		err = errors.New("GOMODCACHE is not an absolute path")
	}
	if err != nil {
		return Result{}, &ProjectError{err}
	}
	d.cache = modcache.New(d.Env.GOMODCACHE, d.Env.writableCache())
	d.proxies = proxyclient.New(proxyclient.Config{
		GOPROXY: d.Env.GOPROXY, GONOPROXY: d.Env.GONOPROXY, GOAUTH: d.Env.GOAUTH, Netrc: d.Env.Netrc, Dir: d.Env.Dir,
		UserAgent: d.UserAgent, Received: func(n int) { d.Progress.Bytes.Add(int64(n)) },
	})
	defer d.proxies.Close()
	ctx, d.abort = context.WithCancelCause(ctx)
	defer d.abort(nil)
	d.lookUp, d.modSlots = d.newLookup(ctx), make(chan struct{}, d.Parallel)

	var tasks sync.WaitGroup
	start := func(slots chan struct{}, task func()) {
		tasks.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if ctx.Err() == nil {
				task()
			}
		})
	}
	zips, infos := make(chan struct{}, d.Parallel), make(chan struct{}, d.Parallel)
	project.Downloads(ctx, d.Parallel, d.goMod, func(m module.Version) {
		d.Progress.Total.Add(1)
		start(zips, func() { d.source(ctx, m) })
		start(infos, func() { d.info(ctx, m) })
		tasks.Go(func() { _, _ = d.goMod(ctx, m) }) // a pruned graph does not read every selected version
	})
	tasks.Wait()
	slices.SortFunc(d.result.Skipped, func(a, b Skipped) int { return cmp.Compare(a.Module.String(), b.Module.String()) })
	return d.result, context.Cause(ctx)
}

// goMod returns a go.mod file from the cache, or downloads, verifies and caches it, once per run.
func (d *Downloader) goMod(ctx context.Context, m module.Version) ([]byte, error) {
	load, _ := d.goMods.LoadOrStore(m, sync.OnceValues(func() ([]byte, error) {
		d.modSlots <- struct{}{}
		defer func() { <-d.modSlots }()
		return d.loadGoMod(ctx, m)
	}))
	return load.(func() ([]byte, error))() //nolint:errcheck // the map has nothing else
}

func (d *Downloader) loadGoMod(ctx context.Context, m module.Version) ([]byte, error) {
	entry, t, err := d.locate(m, target.Mod)
	if err != nil {
		return nil, err
	}
	sum := d.sums.mod(m)
	data, err := entry.Mod(sum.hash)
	if err == nil {
		return data, nil
	}
	_, damaged := errors.AsType[*modcache.MismatchError](err)
	data, err = d.proxies.Get(ctx, t, modzip.MaxGoMod)
	if err == nil {
		sum, err = d.expectedSum(goModOf(m))
	}
	switch {
	case err == nil:
		err = entry.AddMod(ctx, data, sum.hash)
		d.abortIfInsecure(m.String()+"/go.mod", sum, err)
	case damaged && ctx.Err() == nil && d.Env.GOPROXY != "off": // offline, the go command reports the mismatch
		err = errors.Join(err, entry.RemoveMod())
	}
	return data, err
}

// info caches a .info file. If that fails, the go command fetches it.
func (d *Downloader) info(ctx context.Context, m module.Version) {
	entry, t, err := d.locate(m, target.Info)
	if err != nil || entry.CheckInfo() {
		return
	}
	if data, err := d.proxies.Get(ctx, t, maxInfo); err == nil {
		_ = entry.AddInfo(data)
	}
}

// source caches and extracts a zip, and records the outcome.
func (d *Downloader) source(ctx context.Context, m module.Version) {
	entry, t, err := d.locate(m, target.Zip)
	sum := d.sums.zip(m)
	cached := err == nil && entry.HasSource(sum.hash)
	if err == nil && !cached && sum.hash == "" && !entry.HasZip() {
		sum, err = d.unlistedZipSum(ctx, m)
	}
	if err == nil && !cached {
		err = entry.AddSource(ctx, sum.hash, func(f *os.File) error {
			if sum.hash == "" {
				return ErrNoSum
			}
			return d.proxies.Download(ctx, t, f, modzip.MaxZipFile)
		})
		d.abortIfInsecure(m.String(), sum, err)
	}
	d.Progress.Done.Add(1)
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case err != nil:
		d.result.Skipped = append(d.result.Skipped, Skipped{m, err})
	case cached:
		d.result.Cached++
	default:
		d.result.Downloaded++
	}
}

// unlistedZipSum returns the expected hash of a zip for which go.sum has none.
func (d *Downloader) unlistedZipSum(ctx context.Context, m module.Version) (sum, error) {
	if !d.proxies.Serves(m.Path) {
		return sum{}, proxyclient.ErrNoProxy
	}
	if _, err := d.goMod(ctx, m); err != nil {
		return sum{}, err
	}
	return d.expectedSum(m)
}

func (d *Downloader) locate(m module.Version, kind target.Kind) (*modcache.Entry, target.Target, error) {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil, t, err
	}
	entry, err := d.cache.Entry(m)
	return entry, t, err
}

// abortIfInsecure ends the run if err shows that a download is not the file that sum describes.
// An invalid zip, such as a sign-in page, is an ordinary failure, as it is for the go command.
func (d *Downloader) abortIfInsecure(file string, sum sum, err error) {
	if mismatch, ok := errors.AsType[*modcache.MismatchError](err); ok {
		d.abort(&SecurityError{File: file, SumFile: sum.file, Err: mismatch})
	}
}
