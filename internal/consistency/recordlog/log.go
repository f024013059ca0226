// Package recordlog stores and replicates the cluster's content records: the hashes that unverified files
// have had, and when each was first seen. Package content decides with the hashes which bytes a version may
// have, and package age derives a version's age from the times.
//
// The log has two kinds of statement. A [Sighting] is a content record. An observation is the size of a
// checksum database's tree at a time, which only package age uses. Both merge in any order, and every
// node keeps all of them. They share the file "ages" and the method AgeService.SyncAges, whose names
// are part of the stored and wire formats.
//
// This package decides when to observe the tree, and which tree dates a version: the earliest one that
// contains its checksum record ([Log.Logged]), including those that package observed ships. Its clock is the
// median of the nodes' clocks.
//
// Nodes record times even if no rule uses ages. They could not reconstruct them later, because a file's storage
// time is reset when it is imported or moved to another disk.
package recordlog

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/consistency/age/observed"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// MaxVersions limits the versions in a request.
	MaxVersions = 1000
	// headInterval and the polls for it keep observations less than an hour apart.
	headInterval = 55 * time.Minute
	headPoll     = time.Minute
	headRetry    = 5 * time.Minute
	// FlushWait limits how long a response waits for new evidence to be stored and sent.
	FlushWait = 2 * time.Second
)

// Database is a checksum database; *sumdb.DB is one.
type Database interface {
	Name() string
	Key() string
	Size(ctx context.Context) (int64, error)
	Position(m module.Version, lookup []byte) (id, size int64, zipH1 string, err error)
}

// Disk is the node's object store.
type Disk interface {
	Open(ctx context.Context, name string) (*store.Object, error)
	Stat(name string) (store.Entry, error)
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
}

// Config configures a [Log].
type Config struct {
	File     string          // stores the evidence
	Database Database        // nil without a checksum database
	Shipped  []observed.Pair // of Database
	Purges   *purge.Set
	Offline  bool
	Disk     Disk
	Tables   table.DB // of Disk
	// Changed, if set, is called when a version is sighted with a further content. It must not block.
	Changed func(module.Version)
	Peers   peersync.Cluster
	Now     func() time.Time // nil means time.Now
	Logger  *slog.Logger     // may be nil
}

// Log is one node's copy of the statements. It requests nothing from upstream until a gateway has asked for ages.
type Log struct {
	cfg       Config
	key       string // of cfg.Database
	clock     clock
	file      logFile
	sightings sightingSet
	importers announcements
	restored  bool // the file existed at startup

	active   *work.Latch // the node collects evidence
	loaded   *work.Latch // the stored evidence has been read
	greeted  *work.Latch // the clocks of other nodes have been read
	scanned  *work.Latch // stored lookups have been read
	ready    *work.Latch // the first exchange with other nodes is over, or has timed out
	caughtUp *work.Latch // that exchange is over
	dirty    work.Signal
	flushes  work.Broadcast

	arrivalsMu sync.Mutex
	arrivals   arrivals
	arrived    work.Signal

	mu      sync.Mutex
	set     *set
	used    bool // a gateway has requested ages
	unsaved []observation
	unsent  evidence
	// changes counts this node's additions, and flushed those that have been stored and sent.
	changes, flushed uint64
}

// New returns a Log, which reads the stored evidence in Run.
func New(cfg Config) *Log {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Purges = cmp.Or(cfg.Purges, purge.NewSet())
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	l := &Log{
		cfg: cfg, clock: clock{local: cfg.Now, readings: make(map[string]reading)}, file: logFile{name: cfg.File}, set: newSet(),
		active: work.NewLatch(), greeted: work.NewLatch(), scanned: work.NewLatch(), ready: work.NewLatch(), dirty: work.NewSignal(),
		arrived: work.NewSignal(), loaded: work.NewLatch(), caughtUp: work.NewLatch(), sightings: sightingSet{db: cfg.Tables},
	}
	l.sightings.onDamage, l.sightings.onChange = l.dirty.Notify, cfg.Changed
	if cfg.Database != nil {
		l.key = cfg.Database.Key()
		l.set.trees[l.key] = nil // counts against maxDatabases first
	}
	// The existence of the file records that the node collects evidence.
	if _, err := os.Stat(cfg.File); !errors.Is(err, fs.ErrNotExist) {
		l.restored = true
		l.active.Open()
	}
	var shipped evidence
	for _, p := range cfg.Shipped {
		shipped.trees = append(shipped.trees, observation{point{p.Size, InstantOf(p.Time)}, l.key})
	}
	l.set.merge(shipped.trees)
	return l
}

// Run stores, replicates and collects evidence until ctx ends.
func (l *Log) Run(ctx context.Context) error {
	defer time.AfterFunc(startDelay, l.active.Open).Stop()
	if l.active.Wait(ctx) != nil {
		return nil // the node has stopped
	}
	if err := l.load(ctx); err != nil && ctx.Err() == nil {
		l.cfg.Logger.WarnContext(ctx, "cannot read the recorded hashes and ages, retrying", "err", err) // in save
	}
	l.loaded.Open()
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { l.replicate(ctx) })
	tasks.Go(func() { l.watchHead(ctx) })
	if l.scanned.Wait(ctx) != nil {
		return nil // without a file, the next start repeats the scan
	}
	defer l.save(ctx) //nolint:errcheck // it logs its errors
	var collector sync.WaitGroup
	defer collector.Wait()
	collector.Go(func() { l.collect(ctx) })
	passes := task.Periodic(ctx, "records")
	for {
		_ = passes.Record(l.flush(ctx)) // save logs it
		work.AwaitFor(ctx, l.dirty, compareInterval)
		if ctx.Err() != nil { // the timeout repeats a failed write
			return nil
		}
	}
}

// AwaitReady waits until the node has read its file and exchanged statements with the reachable nodes.
func (l *Log) AwaitReady(ctx context.Context) error {
	l.active.Open()
	return l.ready.Wait(ctx)
}

// Observe records that the database with a verifier key has a verified tree of the given size now.
// It does not wait for I/O, and a nil Log ignores it.
func (l *Log) Observe(key string, size int64) {
	switch {
	case l == nil || key != l.key:
	case l.inUse() && l.greeted.IsOpen():
		l.ObserveNow(size)
	default:
		l.arrive(func(a *arrivals) {
			if size > a.head.size {
				a.head = point{size, InstantOf(l.cfg.Now())}
			}
		})
	}
}

// ObserveNow is like Observe for Config.Database, but never postpones the observation.
func (l *Log) ObserveNow(size int64) {
	if p := (point{size, InstantOf(l.clock.now())}); l.greeted.IsOpen() && l.plausible(p) {
		_ = l.add(evidence{trees: []observation{{p, l.key}}})
	}
}

// plausible rejects a point that only a slow clock explains: its tree is larger than a shipped one
// that was seen much later.
func (l *Log) plausible(p point) bool {
	for _, shipped := range l.cfg.Shipped {
		if p.size > shipped.Size && p.time < InstantOf(shipped.Time)-day {
			return false
		}
	}
	return p.size > 0 && p.time > InstantOf(earliestTime)
}

// add merges new evidence in memory, and schedules a flush that sends and saves it. Merging sightings
// may read the index, so it can block or fail.
func (l *Log) add(e evidence) error {
	added, err := l.merge(e)
	l.mu.Lock()
	defer l.mu.Unlock()
	if added.len() > 0 {
		l.unsent.add(added)
		l.changes++
	}
	if added.len() > 0 || errors.Is(err, errLoading) {
		l.dirty.Notify()
	}
	return err
}

// merge adds e, and returns the part of it that was new.
func (l *Log) merge(e evidence) (added evidence, err error) {
	added.sightings, err = l.sightings.merge(e.sightings)
	l.mu.Lock()
	defer l.mu.Unlock()
	added.trees = l.set.merge(e.trees)
	l.unsaved = append(l.unsaved, added.trees...)
	return added, err
}

// receive merges the valid evidence of another node.
func (l *Log) receive(p *ringmodv1.AgeEvidence, used bool) {
	e, err := evidenceOf(p, l.clock.now())
	if err != nil {
		l.cfg.Logger.Debug("ignoring invalid evidence of ages", "err", err)
	}
	added, _ := l.merge(e) // a later comparison makes up for a failure
	l.mu.Lock()
	defer l.mu.Unlock()
	firstUse := used && !l.used
	if added.len() > 0 || firstUse {
		l.used = l.used || used
		l.dirty.Notify()
	}
}

func (l *Log) inUse() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.used
}

// flush sends and stores new evidence.
func (l *Log) flush(ctx context.Context) error {
	l.mu.Lock()
	unsent, changes := l.unsent, l.changes
	l.unsent = evidence{}
	l.mu.Unlock()
	l.push(ctx, unsent)
	err := l.save(ctx)
	l.mu.Lock()
	l.flushed = changes
	l.mu.Unlock()
	l.flushes.Notify()
	return err
}

// AwaitFlush waits up to FlushWait for an attempt to send and save the earlier additions. That attempt may have failed.
func (l *Log) AwaitFlush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, FlushWait)
	defer cancel()
	l.mu.Lock()
	changes := l.changes
	l.mu.Unlock()
	for {
		next := l.flushes.Wait()
		l.mu.Lock()
		done := l.flushed >= changes
		l.mu.Unlock()
		if done || !work.Await(ctx, next) {
			return
		}
	}
}

// watchHead requests the tree head whenever no node has seen a new one for headInterval.
func (l *Log) watchHead(ctx context.Context) {
	if l.cfg.Database == nil || l.cfg.Offline {
		return
	}
	var next time.Time
	passes := task.Periodic(ctx, "tree-head")
	for work.Sleep(ctx, work.Jitter(headPoll, 0.5)) == nil {
		l.mu.Lock()
		t, used := l.set.trees[l.key], l.used
		l.mu.Unlock()
		age := headInterval
		if len(t) > 0 {
			age = time.Duration(InstantOf(l.clock.now()) - t[len(t)-1].time)
		}
		isRecent := age >= 0 && age < headInterval
		if !used || isRecent {
			passes.Succeeded()
			continue
		}
		if time.Now().Before(next) {
			continue
		}
		next = time.Now().Add(headInterval)
		size, err := l.cfg.Database.Size(ctx)
		if err != nil {
			next = time.Now().Add(headRetry)
			continue
		}
		l.ObserveNow(size)
		passes.Succeeded()
	}
}
