package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/task"
)

// Class is an object's eviction priority. Lower classes are evicted first.
type Class uint8

// The classes, in eviction order. Objects that are not part of a module version, such as checksum
// database records, are Lasting.
const (
	Orphaned Class = iota // this node is no longer a replica of the object
	Public
	Private // may not be available anywhere else
	Lasting // small, and needed to verify other objects
	numClasses
)

func (c Class) String() string {
	return [numClasses]string{"orphaned", "public", "private", "lasting"}[c]
}

// evictionInterval is how often usage is checked even without writes, because other programs can
// shrink a percentage limit by filling the file system.
const evictionInterval = 15 * time.Second

// evictBatch is how many versions are removed together. Their names stay locked for the whole
// batch, so it also bounds how long readers wait.
const evictBatch = 64

// evictLoop keeps the disk within its limit and periodically saves use counts to the index.
func (d *Disk) evictLoop(ctx context.Context) {
	check, flush := time.NewTicker(evictionInterval), time.NewTicker(useFlushInterval)
	defer check.Stop()
	defer flush.Stop()
	passes := task.Periodic(ctx, "eviction")
	for ctx.Err() == nil {
		d.evict(ctx)
		if d.budget.shortfall() == 0 {
			passes.Succeeded()
		}
		select {
		case <-d.evictNow:
			continue
		case <-check.C:
			continue
		case <-d.flush:
		case <-flush.C:
			d.measureRetained(ctx)
		case <-ctx.Done():
			continue
		}
		d.saveUses(ctx)
	}
	d.saveUses(ctx)
}

func (d *Disk) saveUses(ctx context.Context) {
	if d.ReadOnly() != nil {
		return
	}
	if err := d.flushUses(); err != nil {
		d.logger.WarnContext(ctx, "failed to save access times", "err", d.checkWriteError(err))
	}
}

func (d *Disk) evict(ctx context.Context) {
	var pinned []string
	defer func() {
		for _, name := range pinned {
			d.uses.unpin(name)
		}
	}()
	for ctx.Err() == nil {
		done := d.budget.beginEviction()
		need := d.budget.excess()
		if need == 0 {
			return
		}
		if time.Now().Before(d.nextPass) && d.budget.shortfall() == 0 {
			return
		}
		if d.hot.shed(need) > 0 { // hot copies are dropped first; recompute the excess afterwards
			done(true)
			continue
		}
		bytes, stuck, err := d.evictColdest(ctx, need)
		if ctx.Err() != nil || errors.Is(err, errAwaitingArchive) {
			return
		}
		for _, v := range stuck { // pin the versions that could not be removed, so that the next round picks others
			pinned = append(pinned, v.name)
			d.uses.pin(v.name)
		}
		if bytes > 0 || len(stuck) == 0 {
			done(bytes > 0)
		}
		if err != nil && !errors.Is(err, errKept) {
			d.logger.ErrorContext(ctx, "eviction failed", "err", d.checkWriteError(err))
		}
		if len(stuck) == 0 && (err != nil || bytes == 0) {
			return
		}
		d.logger.DebugContext(ctx, "evicted", "bytes", bytes)
	}
}

// evictColdest evicts the least valuable versions to free need bytes, skipping those that were used
// after they were selected. stuck lists the versions that could not be removed.
func (d *Disk) evictColdest(ctx context.Context, need int64) (bytes int64, stuck []*version, err error) {
	selectedAt := time.Now()
	candidates, blocked, err := d.coldest(ctx, need)
	defer func() { d.postponePass(bytes < need && len(candidates) < d.maxCandidates()) }()
	await := blocked && d.awaitsArchive()
	if candidates = d.filterUnarchived(ctx, candidates, await); await && len(candidates) == 0 {
		return 0, nil, errAwaitingArchive
	}
	d.awaitingSince = time.Time{}
	var pacer work.Pacer
	for batch := range slices.Chunk(candidates, evictBatch) {
		if !d.budget.hasWaiter() && pacer.Pause(ctx) != nil {
			break
		}
		batch = slices.DeleteFunc(batch, func(v *version) bool {
			used, pinned := d.uses.get(v.name)
			skip := pinned || used.last.After(selectedAt)
			if skip {
				d.budget.reconsider()
			}
			return skip
		})
		if stuck, err = d.evictVersions(ctx, batch); err != nil && len(stuck) == 0 {
			return bytes, nil, err
		}
		for _, v := range batch {
			if slices.Contains(stuck, v) {
				continue
			}
			bytes += v.bytes
			d.recordEviction(v)
			if v.unarchived && v.class != Orphaned {
				d.unarchived.Add(int64(len(v.suffixes)))
				d.lastUnarchived.Store(new(time.Now()))
			}
			d.evicted[v.class].objects.Add(int64(len(v.suffixes)))
			d.evicted[v.class].bytes.Add(v.bytes)
		}
		if err != nil {
			break
		}
	}
	return bytes, stuck, err
}

// passDelayPerPage is how long a pass that found too little postpones the next, per scanPage objects.
const passDelayPerPage = 200 * time.Millisecond

// postponePass keeps a large index from being scanned for every commit while most of its versions
// cannot be evicted, as during an outage of the archive.
func (d *Disk) postponePass(foundTooLittle bool) {
	d.nextPass = (time.Time{})
	if foundTooLittle {
		d.nextPass = time.Now().Add(time.Duration(d.Tables().Stats().Objects/scanPage) * passDelayPerPage)
	}
}

// evictVersions removes a batch of versions. stuck lists those with a file that cannot be removed
// although the disk is healthy, which happens on Windows while another program has the file open,
// and those that turn out to be kept.
func (d *Disk) evictVersions(ctx context.Context, batch []*version) (stuck []*version, err error) {
	err = d.evictAll(ctx, batch)
	if err == nil || ctx.Err() != nil || isDiskError(err) {
		return nil, err
	}
	if len(batch) == 1 {
		return batch, err
	}
	for one := range slices.Chunk(batch, 1) {
		more, failed := d.evictVersions(ctx, one)
		if failed != nil && len(more) == 0 {
			return nil, failed
		}
		stuck = append(stuck, more...)
	}
	return stuck, err
}

var errKept = errors.New("the version is kept")

// evictAll removes the objects of a batch and their index records, and records the names for d.Evicted.
// It removes nothing if a version was marked after its selection, or the index has lost its mark.
func (d *Disk) evictAll(ctx context.Context, batch []*version) error {
	var names []string
	for _, v := range batch {
		for _, suffix := range v.suffixes {
			names = append(names, v.name+suffix)
		}
	}
	release, err := d.lockAll(ctx, names)
	if err != nil {
		return err
	}
	defer release()
	for _, v := range batch {
		if !d.isInArchive(v) && d.hasKeepFile(v.name) {
			return cmp.Or(d.restoreKeep(ctx, v.name), errKept)
		}
	}
	for _, name := range names {
		d.recentlyEvicted.add(name)
	}
	err = d.removeLocked(names, bucketObjects, bucketUses, bucketChecks, bucketAudits, bucketArchived)
	if err != nil {
		for _, name := range names {
			d.recentlyEvicted.forget(name)
		}
	}
	return err
}

// archiveWait is how long blocked writers wait for archiving. It must be below reserveTimeout.
const archiveWait = 3 * time.Second

var errAwaitingArchive = errors.New("waiting for files to be archived")

// awaitsArchive requests that files be archived, and reports whether eviction should wait for that.
func (d *Disk) awaitsArchive() bool {
	if d.archiving == nil || !d.archiving() {
		return false
	}
	if d.budget.shortfall() == 0 {
		d.awaitingSince = time.Time{}
		return true
	}
	if d.awaitingSince.IsZero() {
		d.awaitingSince = time.Now()
		time.AfterFunc(archiveWait, d.evictNow.Notify)
	}
	return time.Since(d.awaitingSince) < archiveWait
}

// filterUnarchived removes unarchived versions from the eviction candidates. Unless await is set,
// it retains as many of them as are needed to free d.budget.shortfall() bytes.
func (d *Disk) filterUnarchived(ctx context.Context, candidates []*version, await bool) []*version {
	shortfall, objects := d.budget.shortfall(), 0
	if await {
		shortfall = 0
	}
	candidates = slices.DeleteFunc(candidates, func(v *version) bool {
		if !v.unarchived || shortfall <= 0 {
			return v.unarchived
		}
		shortfall -= v.bytes
		objects += len(v.suffixes)
		return false
	})
	if objects > 0 {
		d.logger.WarnContext(ctx, "evicting unarchived objects because the disk is full", "objects", objects)
	}
	return candidates
}

type evictedCount struct{ objects, bytes atomic.Int64 }

type evictionRecord struct {
	at     time.Time
	unused time.Duration
}

// recordEviction records the eviction time and how long v had been unused, unless v is Orphaned.
func (d *Disk) recordEviction(v *version) {
	if v.class != Orphaned {
		d.lastEviction.Store(&evictionRecord{time.Now(), max(0, time.Since(v.used))})
		d.refetches.noteEviction(v)
	}
}

const (
	evictedNameTTL  = 24 * time.Hour // how long an evicted name is remembered
	maxEvictedNames = 1 << 16        // the oldest names are dropped first
)

// evictedNames maps the name hashes of recently evicted objects to their eviction times, so that
// replication does not immediately restore them.
type evictedNames struct{ lru.Cache[uint64, time.Time] }

func newEvictedNames() evictedNames {
	return evictedNames{lru.New[uint64, time.Time](maxEvictedNames)}
}

func (n evictedNames) add(name string) { n.Add(xxhash.Sum64String(name), time.Now()) }

func (n evictedNames) forget(name string) { n.Remove(xxhash.Sum64String(name)) }

// Evicted returns when the object was last evicted. It returns the zero time if the object was not
// evicted within the last day or has been stored since. Only a limited number of evictions are
// remembered, and not across a restart.
func (d *Disk) Evicted(name string) time.Time {
	if at, ok := d.recentlyEvicted.Peek(xxhash.Sum64String(name)); ok && time.Since(at) < evictedNameTTL {
		return at
	}
	return time.Time{}
}
