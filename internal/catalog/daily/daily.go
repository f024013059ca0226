// Package daily records, for each UTC day, the cluster's traffic and the size of the files that each region used.
//
// Each process counts in a [Meter], which its [Keeper] turns into records. Gateways send theirs to a node, and every
// node stores all of them. Records can be merged in any order and any number of times. A gateway that stops while it
// reaches no node loses the counts that it has not sent.
//
// A process stores its counters under a random ID, so a restart never overwrites earlier counts, and a merge takes
// the higher value of each. A list of all used files would grow with the cache, so a day keeps only a priority
// sample. A file has the same rank on every member, so samples merge without counting it twice.
package daily

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// collectInterval is how often a node saves new counts, and a gateway sends them.
	collectInterval = 2 * time.Second
	// maxDelay is the longest that a status request or a shutdown waits for a node or for the disk.
	maxDelay = 1500 * time.Millisecond
)

// Config configures a Keeper.
type Config struct {
	Meter  *Meter
	Peers  peersync.Cluster
	Tables table.DB     // nil in a process without a node
	Logger *slog.Logger // optional
}

// Keeper holds a process's records, and implements DailyService. It is safe for concurrent use.
type Keeper struct {
	ringmodv1.UnimplementedDailyServiceServer

	cfg       Config
	self      run
	book      atomic.Pointer[book] // replaced with mu held
	storage   storage
	sizes     sizeCache
	resync    work.Signal
	exchanges *rate.Limiter

	mu        sync.Mutex
	day       day            // of the last collection
	collected counts         // the meter's totals at that time
	own       map[day]counts // this run's traffic; a clock that is set back can return to a day
	synced    map[string]syncState
}

// Open loads the stored records, and adds one for this process.
func Open(cfg Config) *Keeper {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	k := &Keeper{
		cfg: cfg, self: run{cfg.Peers.Self, max(rand.Uint64(), 1)}, storage: storage{db: cfg.Tables, lock: make(chan struct{}, 1)},
		resync: work.NewSignal(), day: dayOf(time.Now()), own: map[day]counts{}, synced: map[string]syncState{},
		exchanges: rate.NewLimiter(rate.Every(syncInterval/2), syncBurst),
	}
	k.book.Store(&book{})
	if err := k.load(); err != nil {
		cfg.Logger.Warn("cannot read the daily records", "err", err)
	}
	k.Collect()
	return k
}

// RunNumber returns the number under which this process counts.
func (k *Keeper) RunNumber() uint64 { return k.self.number }

func (k *Keeper) current() book { return *k.book.Load() }

func (k *Keeper) add(records ...record) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.addLocked(records...)
}

func (k *Keeper) addLocked(records ...record) {
	if len(records) > 0 {
		k.book.Store(new(k.current().with(records)))
	}
}

// merge adds all of the records, or none if one is invalid.
func (k *Keeper) merge(messages []*ringmodv1.DailyRecord) (err error) {
	records := make([]record, len(messages))
	for i, m := range messages {
		if records[i], err = decode(m); err != nil {
			return err
		}
	}
	k.add(records...)
	return nil
}

// countLocked merges the counts of one run.
func (k *Keeper) countLocked(d day, id run, c counts) {
	if old, ok := k.current()[key{day: d}].runs[id]; !ok || old.merge(c) != old {
		k.addLocked(record{key: key{day: d}, runs: map[run]counts{id: c}})
	}
}

// Collect adds what the meter has counted since the previous call to today's records.
func (k *Keeper) Collect() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if today := dayOf(now); today != k.day {
		k.completeLocked()
		k.day = today
	}
	totals := k.cfg.Meter.totals()
	k.own[k.day] = k.own[k.day].plus(totals.minus(k.collected))
	k.collected = totals
	k.countLocked(k.day, k.self, k.own[k.day])

	r := record{key: key{k.day, k.cfg.Peers.Region}, files: k.cfg.Meter.uses.take(), firstUse: uint32(now.Unix() % secondsPerDay)}
	if _, exists := k.current()[r.key]; !exists || len(r.files) > 0 { // an empty sample shows that the day was recorded
		k.addLocked(r)
	}
}

func (k *Keeper) completeLocked() {
	k.countLocked(k.day, k.self, k.own[k.day].merge(counts{complete: true}))
}

// Run collects, saves and replicates the records until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	if k.cfg.Tables == nil {
		k.report(ctx)
		return nil
	}
	var exchanges sync.WaitGroup
	defer exchanges.Wait()
	exchanges.Go(func() { k.replicate(ctx) })
	for {
		k.Collect()
		k.trySave(ctx)
		if work.Sleep(ctx, collectInterval) != nil {
			return nil
		}
	}
}

// Finish marks this process's counts as complete, saves them, and sends them to other nodes. Call it after
// the last request. If ctx has ended, requests may still be running, so the counts stay incomplete.
func (k *Keeper) Finish(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	k.Collect()
	k.mu.Lock()
	k.completeLocked()
	k.mu.Unlock()
	k.trySave(ctx)
	k.handOver(ctx)
}

// Backup sends all records.
func (k *Keeper) Backup(send func(*ringmodv1.DailyRecords) error) error {
	k.Collect()
	for batch := range k.current().batches(nil) {
		if err := send(&ringmodv1.DailyRecords{Records: batch}); err != nil {
			return err
		}
	}
	return nil
}

// Restore merges and saves records from a backup. The other nodes receive them in the background.
func (k *Keeper) Restore(ctx context.Context, records *ringmodv1.DailyRecords) error {
	if err := k.merge(records.GetRecords()); err != nil {
		return err
	}
	k.resync.Notify()
	return k.save(ctx, syncTimeout)
}
