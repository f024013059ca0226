// Package licenses implements LicenseService. Each node detects the licenses of its own zips and
// stores the results, so nothing is replicated.
//
// It decides when detection runs and how long a download waits for it. Package licensescan decides which
// licenses a zip has, and package policy whether they are allowed.
//
// A download alone starts no worker, because starting the license library costs more than the download. The worker
// has normal priority, because downloads under a license rule wait for it.
package licenses

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/semaphore"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/sys/worker"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// maxDetections limits the zips whose directories are in memory.
	maxDetections = 4
	// detectTimeout limits a detection, including its wait for others.
	detectTimeout = 2 * time.Minute
	// diskTimeout is how long a request waits for the index and the table before it does without them.
	diskTimeout = time.Second
	// replaceTimeout is how long it waits for a detection if there is an outdated result.
	replaceTimeout = 5 * time.Second
)

// Disk is a node's storage. *store.Disk implements it.
type Disk interface {
	Open(ctx context.Context, name string) (*store.Object, error)
	Stat(name string) (store.Entry, error)
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
	Tables() table.DB
}

// Config configures a [Detector].
type Config struct {
	Disk Disk
	// Get is the node's cache.
	Get  func(context.Context, cacheapi.Request) (*cacheapi.Object, error)
	Scan licensescan.ScanFunc
	// Stop, if set, frees the resources of Scan until its next call.
	Stop    func()
	Archive *Archive     // may be nil
	Logger  *slog.Logger // may be nil
}

// Detector implements ringmodv1.LicenseServiceServer on a node.
type Detector struct {
	ringmodv1.UnimplementedLicenseServiceServer

	cfg       Config
	results   *results
	queue     *queue
	archived  *queue
	slots     *semaphore.Weighted
	detecting work.KeyLock

	lastDemand atomic.Pointer[time.Time]
}

// NewDetector returns a Detector. The caller must call Run.
func NewDetector(cfg Config) *Detector {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Detector{cfg: cfg, results: newResults(cfg.Disk.Tables()), queue: newQueue(), archived: newQueue(), slots: semaphore.NewWeighted(maxDetections)}
}

// GetLicenses implements ringmodv1.LicenseServiceServer.
func (d *Detector) GetLicenses(ctx context.Context, req *ringmodv1.GetLicensesRequest) (*ringmodv1.GetLicensesResponse, error) {
	t, err := target.ForVersion(module.Version{Path: req.GetModule(), Version: req.GetVersion()}, target.Zip)
	if err != nil {
		return nil, wire.Status(&cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err})
	}
	if known := d.stored(ctx, t); known != nil {
		return known, nil
	}
	mode := cacheapi.AllowFill
	if req.GetPeek() {
		mode = cacheapi.Peek
	} else if req.GetCachedOnly() {
		mode = cacheapi.OnlyIfCached
	}
	ctx, _ = queuing.Start(ctx, queuing.Client(req.GetClient()), nil)
	obj, err := d.cfg.Get(ctx, cacheapi.Request{Target: t, Mode: mode, Unused: mode == cacheapi.Peek, Whole: true})
	if err != nil {
		return nil, wire.Status(err)
	}
	defer obj.Body.Close()
	d.noteDemand()
	return &ringmodv1.GetLicensesResponse{Licenses: d.detect(ctx, t, obj.SHA256, obj.Body, obj.Size), H1: obj.H1, Verified: obj.Verified}, nil
}

// stored is like known, but does without a slow disk. It returns the result of an earlier revision unless that is replaced in time.
func (d *Detector) stored(ctx context.Context, t target.Target) *ringmodv1.GetLicensesResponse {
	type result struct {
		current, old *ringmodv1.GetLicensesResponse
	}
	for start := time.Now(); ; {
		r, _ := work.Within(diskTimeout, func() (r result, _ error) {
			if r.current = d.known(t); r.current == nil {
				entry, _ := d.cfg.Disk.Stat(t.String())
				if found := d.results.outdated(entry.SHA256); found != nil {
					r.old = &ringmodv1.GetLicensesResponse{Licenses: found, H1: entry.H1} // without Verified, gateways ask again
				}
			}
			return r, nil
		}, func(result, error) {})
		if r.old == nil {
			return r.current
		}
		d.queue.add(t.String())
		d.queue.hurry()
		if time.Since(start) > replaceTimeout || work.Sleep(ctx, replaceTimeout/50) != nil {
			return r.old
		}
	}
}

// known returns the response for a stored zip that has a final result, or nil.
func (d *Detector) known(t target.Target) *ringmodv1.GetLicensesResponse {
	entry, err := d.cfg.Disk.Stat(t.String())
	if found := d.results.get(entry.SHA256); err == nil && licensescan.IsFinal(found.GetStatus()) {
		return &ringmodv1.GetLicensesResponse{Licenses: found, H1: entry.H1, Verified: entry.Verified}
	}
	return nil
}

// Summary returns the licenses of a version whose zip this node has, without their files. It does
// not wait: an unknown version is pending, and is detected next.
func (d *Detector) Summary(m module.Version) *ringmodv1.Licenses {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nil
	}
	entry, _ := d.cfg.Disk.Stat(t.String()) // a zip that is not on disk yet has no result
	return d.summary(d.queue, t, entry.SHA256)
}

func (d *Detector) summary(q *queue, t target.Target, sum [32]byte) *ringmodv1.Licenses {
	found := d.results.get(sum)
	if !licensescan.IsFinal(found.GetStatus()) {
		q.add(t.String())
		q.hurry()
	}
	return &ringmodv1.Licenses{Status: cmp.Or(found.GetStatus(), licensescan.Pending), Ids: found.GetIds(), Failure: found.GetFailure()}
}

// detectStored detects the licenses of a zip on the disk, unless they are known.
func (d *Detector) detectStored(ctx context.Context, name string) {
	t, err := target.Parse(name)
	if err != nil || t.Kind != target.Zip || d.known(t) != nil {
		return
	}
	obj, err := d.cfg.Disk.Open(ctx, name)
	if err != nil {
		if entry, statErr := d.cfg.Disk.Stat(name); statErr == nil && !errors.Is(err, fs.ErrNotExist) {
			d.results.put(entry.SHA256, name, d.failure(ctx, t, err))
		}
		return
	}
	defer func() { _ = obj.File.Close() }()
	d.detect(ctx, t, obj.SHA256, obj.File, obj.Size)
}

// detect returns the licenses of the zip with the given hash, from body unless they are known.
func (d *Detector) detect(ctx context.Context, t target.Target, sum [32]byte, body io.Reader, size int64) *ringmodv1.Licenses {
	ctx, cancel := context.WithTimeout(ctx, detectTimeout)
	defer cancel()
	release, err := d.detecting.Lock(ctx, t.String())
	if err != nil {
		return d.failure(ctx, t, err)
	}
	defer release()
	if found := d.results.get(sum); licensescan.IsFinal(found.GetStatus()) || d.results.failedRecently(sum) {
		return found
	}
	found, err := d.read(ctx, t, body, size)
	if err != nil {
		found = d.failure(ctx, t, err)
	}
	if err == nil || !errors.Is(ctx.Err(), context.Canceled) {
		d.results.put(sum, t.String(), found)
	}
	if key := archivedKey(t.String()); err == nil && d.cfg.Archive != nil && d.results.get(key) != nil { // the version may have been republished
		d.results.put(key, t.String(), found)
	}
	return found
}

func (d *Detector) read(ctx context.Context, t target.Target, body io.Reader, size int64) (*ringmodv1.Licenses, error) {
	if err := d.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer d.slots.Release(1)
	if seeker, ok := cacheapi.Seekable(body); ok {
		return licensescan.Detect(ctx, cacheapi.SeekingReader{ReadSeeker: seeker}, size, t.Module(), d.cfg.Scan)
	}
	// The zip comes from another node, and this one does not store it.
	if size >= 0 && size <= cacheapi.MaxText {
		data, err := io.ReadAll(body)
		if err != nil {
			return nil, err
		}
		return licensescan.Detect(ctx, bytes.NewReader(data), size, t.Module(), d.cfg.Scan)
	}
	file, size, err := sysfile.CopyToTemp(body)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	return licensescan.Detect(ctx, file, size, t.Module(), d.cfg.Scan)
}

// failure logs the cause of a failed detection, and returns a result without its details.
func (d *Detector) failure(ctx context.Context, t target.Target, err error) *ringmodv1.Licenses {
	if !errors.Is(ctx.Err(), context.Canceled) {
		d.results.warn.Do(func() {
			d.cfg.Logger.WarnContext(ctx, "license detection failed", "module", t.Module().Path, "version", t.Module().Version, "err", err)
		})
	}
	switch {
	case errors.Is(err, licensescan.ErrTooMany):
		return licensescan.Failure(err.Error())
	case errors.Is(err, worker.ErrLowMemory):
		return licensescan.Failure("the node has too little free memory")
	case errors.Is(err, worker.ErrTimeout), errors.Is(err, context.DeadlineExceeded):
		return licensescan.Failure("the node did not finish in time")
	default:
		return licensescan.Failure("the node's log has the cause")
	}
}
