package licenses

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	// saveInterval is how often results are saved.
	saveInterval = 30 * time.Second
	// The first pass over the changed zips starts after firstPass, and the others after passInterval. They find
	// the zips that no request has needed. Starting the worker for each new zip would cost more than its download.
	firstPass    = 5 * time.Minute
	passInterval = time.Hour
	// A pass pauses for pauseFactor times as long as it has worked.
	pauseFactor = 9
	// The result of a removed zip cannot be found by its name. Examining this many rows for each keeps
	// about a tenth of the table outdated.
	sweptPerRemoval = 8
	maxQueued       = 10_000
)

// queue is the set of zips to examine next.
type queue struct {
	urgent work.Signal

	mu    sync.Mutex
	names map[string]bool
}

func newQueue() *queue { return &queue{urgent: work.NewSignal(), names: map[string]bool{}} }

func (q *queue) add(name string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.names) < maxQueued {
		q.names[name] = true
	}
}

// hurry makes the queue start without waiting for its interval.
func (q *queue) hurry() { q.urgent.Notify() }

func (q *queue) take() []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer clear(q.names)
	return slices.Sorted(maps.Keys(q.names))
}

// Run detects licenses in the background and maintains the table until ctx ends.
func (d *Detector) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { d.detectArchived(ctx) })
	group.Go(func() {
		passes := task.Periodic(ctx, "license-scan")
		for delay := firstPass; work.Sleep(ctx, delay) == nil; delay = passInterval {
			if err := passes.Record(d.pass(ctx)); err != nil && ctx.Err() == nil {
				d.cfg.Logger.WarnContext(ctx, "cannot examine the licenses of all stored zips", "err", err)
			}
			d.stopIfUnused()
		}
	})
	ticker := time.Tick(saveInterval)
	passes := task.Periodic(ctx, "licenses")
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-ticker:
		case <-d.queue.urgent:
		}
		for _, name := range d.queue.take() {
			if ctx.Err() == nil {
				d.noteDemand()
				d.detectStored(ctx, name)
			}
		}
		if err := passes.Record(d.results.save()); err != nil {
			d.cfg.Logger.DebugContext(ctx, "cannot save detected licenses", "err", err) // the disk reports its own failures
		}
	}
	return nil
}

// noteDemand records that something other than the pass needs a detection.
func (d *Detector) noteDemand() { d.lastDemand.Store(new(time.Now())) }

// stopIfUnused frees the memory of a worker that only the pass has needed.
func (d *Detector) stopIfUnused() {
	last := d.lastDemand.Load()
	if isUnused := last == nil || time.Since(*last) > licensescan.WorkerIdle; isUnused && d.cfg.Stop != nil {
		d.cfg.Stop()
	}
}

// pass examines the zips that have changed since the last pass or, if those are unknown, all zips.
// It then deletes results of zips that are gone, in proportion to their number.
func (d *Detector) pass(ctx context.Context) error {
	pacer := work.Pacer{Ratio: pauseFactor}
	var sweep int64 // rows
	examine := func(name string) bool {
		if strings.HasSuffix(name, ".zip") {
			_, err := d.cfg.Disk.Stat(name)
			if errors.Is(err, fs.ErrNotExist) {
				sweep += sweptPerRemoval
			} else {
				d.detectStored(ctx, name)
			}
		}
		return pacer.Pause(ctx) == nil
	}
	log := changes.Reader{DB: d.cfg.Disk.Tables(), Name: resultsTable, Revision: strconv.Itoa(licensescan.Revision)}
	err := log.CatchUp(ctx, func(names []string) error {
		for _, name := range names {
			if !examine(name) {
				break
			}
		}
		return errors.Join(d.results.save(), ctx.Err())
	}, func() error {
		sweep = math.MaxInt64 / 2
		err := d.cfg.Disk.Walk(ctx, "", func(e store.Entry) bool {
			if strings.HasSuffix(e.Name, ".zip") && licensescan.IsFinal(d.results.get(e.SHA256).GetStatus()) { // without touching the file
				return pacer.Pause(ctx) == nil
			}
			return examine(e.Name)
		})
		return errors.Join(err, d.results.save(), ctx.Err())
	})
	if err != nil {
		return err
	}
	return table.Cursor{DB: log.DB, Name: resultsTable}.Advance(sweep, func(from string) (int, string, error) {
		next, err := d.results.sweep(from, func(name, sum string) bool {
			stored := false // by the index alone, because the rows are in random order
			err := d.cfg.Disk.Walk(ctx, name, func(e store.Entry) bool {
				stored = e.Name == name && string(e.SHA256[:]) == sum
				return false
			})
			key := archivedKey(name)
			return stored || err != nil || sum == string(key[:])
		})
		return batchSize, next, cmp.Or(err, pacer.Pause(ctx))
	})
}
