// Package edge is a gateway's disk cache (--disk-cache), which keeps serving modules while no node is reachable.
// Nothing is copied back, so the cache is disposable and nodes never need to connect to the edge.
//
// It decides what an edge stores, which saved responses, ages and licenses may stand in for a node's, and how
// a cache directory is identified. It deletes the files that were purged or that the nodes have replaced.
// Package lockout limits how long an edge serves without a node.
//
// Nodes do not see an edge's hits, and could evict those files as unused. After a hit, the edge therefore compares
// the file's hash with a node's in the background, which counts as a use. It also deletes a version whose purge
// was lifted, because the version may have been published again while the edge was off.
package edge

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	// startupWait is how long after its start an edge waits for the purges that it has missed.
	startupWait  = 5 * time.Second
	pollInterval = 50 * time.Millisecond
	retryDelay   = 5 * time.Second
	// memoryLifetime limits how long copies in memory hide the use of a file from eviction.
	memoryLifetime = time.Hour
	maxRemembered  = 1 << 15 // entries in each LRU cache
)

// Config configures a Cache. All fields are required.
type Config struct {
	// Disk needs only Dir and Limit.
	Disk store.DiskConfig
	// Owner identifies the gateway's cluster.
	Owner string
	// Get requests an object from the nodes.
	Get       func(context.Context, cacheapi.Request) (*cacheapi.Object, error)
	Databases []sumdb.Spec
	Purges    *purge.Set
	Downloads Downloads
	// Trusted reports whether Purges is recent enough to serve from the disk.
	Trusted func() bool
	// Connected reports whether a node has sent its purges, and one is reachable now.
	Connected func() bool
	// CanFetch reports whether the gateway can get a module from upstream without a node.
	CanFetch  func(path string) bool
	IsPrivate func(path string) bool
	// Drop evicts objects from the gateway's memory.
	Drop    func(match func(name string) bool)
	Metrics prometheus.Registerer
	Logger  *slog.Logger
}

// Cache is a gateway.Cache. It is safe for concurrent use.
type Cache struct {
	cfg     Config
	started time.Time
	opened  *work.Latch // the first attempt to open the disk has ended

	state     atomic.Pointer[diskState] // nil until the disk is open
	id        atomic.Uint64             // 0 until the disk is open
	failure   atomic.Pointer[error]     // of the last attempt to open the disk or to apply purges
	overdue   atomic.Int64              // disk reads that have timed out and not returned
	usage     work.Memo[store.Usage]
	databases atomic.Pointer[[]*sumdb.DB]

	writes    writes
	rechecks  chan store.Entry
	rechecked lru.Cache[string, time.Time]
	facts     lru.Cache[string, *moduleFacts] // by module path

	completions *completion.Queue
	completed   lru.Cache[string, bool] // zips that are whole or queued

	zips pkgpath.Zips

	downloads, misses atomic.Uint64 // of zips
}

// New returns a Cache, which passes all requests to the nodes until Run has opened the disk.
func New(cfg Config) *Cache {
	c := &Cache{cfg: cfg, started: time.Now(), opened: work.NewLatch(), rechecks: make(chan store.Entry, maxWrites)}
	c.cfg.Disk.Logger, c.cfg.Disk.Purged = cfg.Logger, cfg.Purges.Purged
	c.cfg.Disk.Class = func(string) store.Class { return store.Lasting } // the class of all other objects, so only use matters
	c.cfg.Disk.IgnoreFrequency = true                                    // or a full disk would evict what was just warmed
	c.rechecked = lru.New[string, time.Time](maxRemembered)
	c.completions = c.newCompletions()
	c.completed = lru.New[string, bool](maxRemembered)
	c.facts = lru.New[string, *moduleFacts](maxRemembered / 8)
	c.writes.byName = map[string]*write{}
	c.writes.small = make(chan string, maxWrites)
	c.writes.zips = make(chan string, maxWrites)
	c.openDatabases()

	if cfg.Metrics != nil {
		cfg.Metrics.MustRegister(completion.BacklogMetric("edge", c.completions.Len))
	}
	to := promutil.To(cfg.Metrics)
	to.Gauge("ringmod_disk_cache_bytes", "Bytes counted against --disk-cache.", func() float64 { return float64(c.Report().GetUsed()) })
	to.Gauge("ringmod_disk_cache_hit_ratio", "Share of the zips served since the start that an edge had in memory or on its disk.",
		func() float64 { return health.HitRatio(c.Report()) })
	return c
}

// Run maintains the disk until ctx ends. It does not wait long for a disk that hangs.
func (c *Cache) Run(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer c.completions.Stop()
		for ctx.Err() == nil {
			c.maintain(ctx)
		}
	}()
	passes := task.Periodic(ctx, "disk-cache")
	for work.Sleep(ctx, memoryLifetime) == nil {
		if c.cfg.Connected() && c.Report().GetError() == "" {
			c.cfg.Drop(func(name string) bool {
				t, err := target.Parse(name)
				return err == nil && t.Kind.Immutable()
			})
			c.facts.Purge()
			c.openDatabases()
			passes.Succeeded()
		}
	}
	work.AwaitFor(context.WithoutCancel(ctx), done, retryDelay)
	return nil
}

// maintain opens the disk, and runs the work on it until ctx ends or the directory is emptied.
func (c *Cache) maintain(ctx context.Context) {
	disk, err := c.openDisk(ctx)
	for ; err != nil; disk, err = c.openDisk(ctx) {
		c.setFailure(ctx, err)
		if work.Sleep(ctx, retryDelay) != nil {
			return
		}
	}
	defer disk.Close() //nolint:errcheck // the cache is disposable
	defer c.state.Store(nil)
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	workers.Go(func() {
		defer cancel()
		c.awaitDeletion(ctx)
	})
	for range concurrency {
		workers.Go(func() { c.runWrites(ctx, c.writes.small) })
		workers.Go(func() { c.runWrites(ctx, c.writes.zips) })
	}
	workers.Go(func() { c.runRechecks(ctx, disk) })
	workers.Go(func() { c.keepDownloads(ctx, disk.Tables()) })
	c.followPurges(ctx, disk)
}

// awaitDeletion returns when ctx ends or the store's lock file is gone. The store would keep writing to its deleted index.
func (c *Cache) awaitDeletion(ctx context.Context) {
	for work.Sleep(ctx, retryDelay) == nil {
		if _, err := os.Stat(filepath.Join(c.cfg.Disk.Dir, "lock")); errors.Is(err, fs.ErrNotExist) {
			c.cfg.Logger.WarnContext(ctx, "the disk cache was deleted, starting a new one", "path", c.cfg.Disk.Dir)
			return
		}
	}
}

func (c *Cache) setFailure(ctx context.Context, err error) {
	old := c.failure.Swap(&err)
	wasHealthy := old == nil || *old == nil
	if err != nil && ctx.Err() == nil && wasHealthy {
		c.cfg.Logger.WarnContext(ctx, "cannot use the disk cache, retrying: check --cache-dir", "err", err)
	}
	c.opened.Open()
}

// Available reports whether the cache can serve without a node.
func (c *Cache) Available() bool {
	return c.state.Load() != nil && c.overdue.Load() == 0 && c.cfg.Trusted()
}

// awaitStartup waits until the disk is open and the missed purges have arrived, or startupWait has passed.
func (c *Cache) awaitStartup(ctx context.Context) {
	for time.Since(c.started) < startupWait && !(c.opened.IsOpen() && c.cfg.Connected()) {
		if work.Sleep(ctx, pollInterval) != nil {
			return
		}
	}
}

var errDisconnected error = &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: "no node is reachable"}

// whileConnected calls ask, but gives up as soon as no node is reachable. It is for callers that have a saved response.
func whileConnected[T any](ctx context.Context, c *Cache, ask func(context.Context) (T, error)) (result T, err error) {
	if !c.cfg.Connected() {
		return result, errDisconnected
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(pollInterval, func() {
		defer cancel()
		for ctx.Err() == nil && c.cfg.Connected() {
			_ = work.Sleep(ctx, pollInterval)
		}
	}).Stop()
	result, err = ask(ctx)
	if ctx.Err() != nil || !c.cfg.Connected() { // the response may be upstream's
		err = errDisconnected
	}
	return result, err
}
