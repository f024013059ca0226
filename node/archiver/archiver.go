// Package archiver copies a node's objects to the archive in the background, reads them back on cache
// misses, and deletes purged ones. Package archive provides the storage backends.
//
// The write queue is derived from the disk index: every file not marked as archived is pending, so
// the queue survives restarts. A version's first coordinator archives it shortly after storing it.
// Other replicas check later, or immediately when their disk needs the space. A version is written
// with its checksum proofs and joins its module's list once its .info, .mod and .zip are archived.
// A file loses its mark if a complete listing of the archive lacks it.
//
// A read has three outcomes: found, absent or unknown. Reads are retried within a time limit, and
// only a periodic health probe marks the archive down. During an outage, the nodes' local catalogs
// of archived names can still confirm absence.
//
// Package writeonce decides which content an archived file keeps. If a node's copy differs from that, this
// package replaces the copy.
//
// Other nodes repeat the deletion of purged files later, in case the first node fails. That must not remove a
// version that was published again, so a lift completes the deletion and then writes a fence to the archive, which
// nodes read before they delete.
//
// # Layout
//
// The archive must outlast the cluster, so it is always a valid GOPROXY. All other names begin with a dot:
//
//	.ringmod-sums/NAME.h1  the hash record of a .mod or zip; see package writeonce
//	.ringmod-lifted/HASH   a fence: the epoch of a name's last lifted purge, in decimal
//	.ringmod-lists/HASH    a source's last list or @latest; see document.Archived
//	.ringmod-archive       marks a directory archive as mounted
//	.ringmod-immutable     marks a bucket that has refused to replace a list
//	.ringmod/              temporary files, the lock and probe objects
package archiver

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/node/writeonce"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	writers             = 8                      // concurrent write jobs; also limits concurrent deletes and .info reads
	batchDelay          = 6 * time.Second        // how long to wait for a version's other files; small ones reach the disk up to 5 s late
	takeoverDelay       = 15 * time.Minute       // age at which a node archives a file that another node should have written
	sweepInterval       = 10 * time.Minute       // interval between searches for unarchived files
	knownCacheSize      = 1 << 14                // maximum entries in each of Keeper.fetched and Keeper.proofs
	urgentSweepInterval = 250 * time.Millisecond // between those searches while eviction is waiting for files to be archived
)

// Disk is the node's store, which records whether each file is archived. *store.Disk implements it.
type Disk interface {
	Open(ctx context.Context, name string) (*store.Object, error)
	Unarchived(from string, limit int) (all []store.Entry, next string, err error)
	IsArchived(name string) bool
	Archived(all ...store.Entry) error
	Marked(from string, limit int) (all []store.Entry, next string, err error)
	Unmark(all ...store.Entry) error
}

// Node fetches a version's missing files and proofs. *node.Node implements it.
type Node interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
	// Replace overwrites the node's cached copy of an object.
	Replace(ctx context.Context, t target.Target, obj *cacheapi.Object) error
}

// Config configures a Keeper.
type Config struct {
	Archive archive.Store
	Disk    Disk
	Purges  *purge.Set
	// Mine reports whether this node has primary responsibility for archiving t.
	Mine    func(t target.Target) bool
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // if nil, logs are discarded

	URL      string // location of Archive; for a file: URL, the Keeper detects a missing mount
	ReadOnly bool
	Catalog  string           // path of the catalog file; "" keeps it in memory
	Verifier *verify.Verifier // if nil, a new one is created
	// Tables stores the table of archived versions.
	Tables table.DB
	// Private holds the path patterns of private modules. After listing the archive, the Keeper
	// reads only these modules' .info files, to find versions added by 'ringmod publish'.
	Private string
	// Peers, if not nil, looks up name in the catalog of each other node. It returns
	// ARCHIVE_PRESENCE_UNSPECIFIED for a node that does not respond.
	Peers func(ctx context.Context, name string) []ringmodv1.ArchivePresence
	// Copied, if not nil, reports whether another node has t.
	Copied func(ctx context.Context, t target.Target) bool
	// Ready, if not nil, blocks until the node's set of purges is up to date.
	Ready func(ctx context.Context) error
}

// Keeper manages one node's access to the archive. Its methods are safe for concurrent use.
type Keeper struct {
	cfg      Config
	log      *slog.Logger
	node     work.Late[Node]
	database func(path string) Database
	metrics  *metrics
	store    *guard
	files    writeonce.Files
	catalog  *catalog
	contents *Contents

	queue     *queue
	deletions deletions
	sighted   sightings
	listings  *listings
	texts     *textCache
	fetched   lru.Cache[string, int64]    // sizes of files just read from the archive, which need no write
	proofs    lru.Cache[string, struct{}] // checksum database files known to be archived

	writing, reading, deleting *failureTracker
	problems                   problems
	failedJob                  atomic.Pointer[string]       // job key of the most recent write if it failed, otherwise nil
	writesDown                 atomic.Bool                  // consecutive writes of different versions failed
	foreign                    atomic.Pointer[string]       // name of a file in another proxy's layout, or ""; see layoutCheck
	gone                       atomic.Pointer[goneVersions] // nil if there are none
	recheck, urgent            work.Signal
}

// New returns a Keeper. It reads the catalog file but does not contact the archive. It panics if
// the metrics are already registered.
func New(cfg Config) *Keeper {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Verifier == nil {
		cfg.Verifier = verify.New(1)
	}
	k := &Keeper{
		cfg: cfg, log: cfg.Logger, queue: newQueue(), texts: newTextCache(), recheck: work.NewSignal(), urgent: work.NewSignal(),
		database:  func(string) Database { return Database{} },
		catalog:   loadCatalog(cfg.Catalog, cfg.URL, cfg.Logger),
		contents:  newContents(cfg),
		deletions: deletions{wake: work.NewSignal(), pending: map[purge.Name]deletion{}},
		problems:  problems{files: map[string]problem{}},
		writing:   &failureTracker{log: cfg.Logger.With("what", "writes")},
		reading:   &failureTracker{log: cfg.Logger.With("what", "reads")},
		deleting:  &failureTracker{log: cfg.Logger.With("what", "deletes")},
	}
	k.store = &guard{store: cfg.Archive, catalog: k.catalog, contents: k.contents, readOnly: cfg.ReadOnly, mountable: strings.HasPrefix(strings.ToLower(cfg.URL), "file:")}
	k.files = writeonce.Files{Store: k.store, Verifier: cfg.Verifier}
	k.listings = newListings(k.store)
	k.fetched = lru.New[string, int64](knownCacheSize)
	k.proofs = lru.New[string, struct{}](knownCacheSize)
	k.metrics = newMetrics(cfg.Metrics, k)
	return k
}

var _ route.Archive = (*Keeper)(nil)

// Use sets the node and the function that returns a module's checksum database. They are not in
// Config because the node is built from the result of k.Store. Use must be called before Run.
func (k *Keeper) Use(n Node, database func(path string) Database) {
	k.node.Set(n)
	k.database = database
}

// Guarded returns the store through which other writers on this node must access the archive.
func (k *Keeper) Guarded() archive.Store { return k.store }

// Run maintains the archive until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	k.node.Get()
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for _, loop := range []func(context.Context){k.probe, k.scanLoop, k.catalog.persist, k.contents.persist, k.watchPurges} {
		tasks.Go(func() { loop(ctx) })
	}
	if k.cfg.ReadOnly || (k.cfg.Ready != nil && k.cfg.Ready(ctx) != nil) {
		return nil
	}
	for range writers {
		tasks.Go(func() { k.writeLoop(ctx) })
	}
	tasks.Go(func() { k.deletePurged(ctx) })
	passes := task.Periodic(ctx, "archive-sweep")
	for urgent := false; ctx.Err() == nil; {
		delay := sweepInterval
		if errors.Is(passes.Record(k.sweep(ctx, urgent)), errQueueFull) {
			delay = batchDelay
		}
		if urgent {
			k.queue.expedite()
			_ = work.Sleep(ctx, urgentSweepInterval)
		}
		urgent = work.AwaitFor(ctx, k.urgent, delay)
		for k.queue.isHalfFull() && ctx.Err() == nil {
			_ = work.Sleep(ctx, batchDelay)
		}
	}
	return nil
}

// Hurry requests that all pending files be archived now, because the disk needs their space. It
// does not block. While the archive is down or all writers are paused, it just returns false.
func (k *Keeper) Hurry() bool {
	if why, _ := k.reading.status(); why != "" || k.writePause() > 0 {
		return false
	}
	k.urgent.Notify()
	return true
}

// State describes the archive's write backlog and failures.
type State struct {
	Objects, Bytes int64
	Oldest         time.Duration // age of the oldest pending file, or 0 if there is none
	Trouble        string        // the current error, or "" if the archive is healthy
	Since          time.Duration // how long the archive has been failing
	BadFiles       int           // number of files that are damaged, unreadable or in conflict with a cached copy
	BadFile        string        // name and error of one bad file
	ForeignFile    string        // name of an archived file that follows another proxy's directory layout
	ID             string        // random ID of a directory archive, from its .ringmod-archive file
}

// State returns the current backlog and failures.
func (k *Keeper) State() State {
	s := k.queue.state()
	s.BadFiles, s.BadFile = k.problems.summary()
	if gone := k.gone.Load(); gone != nil {
		s.BadFiles, s.BadFile = max(s.BadFiles, gone.count), gone.example+": it was published, but neither the archive nor a node has it"
	}
	s.ForeignFile, s.ID = *cmp.Or(k.foreign.Load(), new(string)), *cmp.Or(k.store.id.Load(), new(string))
	for _, t := range []*failureTracker{k.writing, k.reading, k.deleting} {
		if why, since := t.status(); why != "" && s.Trouble == "" {
			s.Trouble, s.Since = why, since
		}
	}
	return s
}

// Store wraps s so that the Keeper is notified of each committed object.
func (k *Keeper) Store(s store.Store) store.Store { return store.Watch(s, k.onCommit) }

// onCommit queues e if this node is responsible for it or the archived copy is damaged. Other files
// are left to the periodic k.sweep. It does not queue checksum database files, because
// they are written with their versions.
func (k *Keeper) onCommit(e store.Entry) {
	t, err := target.Parse(e.Name)
	if err != nil || t.Kind.Sumdb() || k.cfg.ReadOnly {
		return
	}
	if k.cfg.Mine(t) || k.problems.isDamaged(e.Name) {
		k.queue.add(e, time.Now().Add(batchDelay), false)
	}
}
