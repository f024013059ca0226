package licenses

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/license"
	"github.com/ringmod/ringmod/internal/table/changes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

const (
	// queueInterval is how often new zips are examined and results are saved.
	queueInterval = 30 * time.Second
	// The first pass over the changed zips starts after firstPass, and the others after passInterval. They
	// find the zips that the queue missed, such as replicas and those stored by an older release.
	firstPass    = time.Minute
	passInterval = 6 * time.Hour
	// A pass pauses for pauseFactor times as long as it has worked.
	pauseFactor = 9
	maxQueued   = 10_000
)

// queue is the set of zips to examine next.
type queue struct {
	urgent chan struct{}

	mu    sync.Mutex
	names map[string]bool
}

func newQueue() *queue { return &queue{urgent: make(chan struct{}, 1), names: map[string]bool{}} }

func (q *queue) add(name string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.names) < maxQueued {
		q.names[name] = true
	}
}

// hurry makes the queue start without waiting for its interval.
func (q *queue) hurry() {
	select {
	case q.urgent <- struct{}{}:
	default:
	}
}

func (q *queue) take() []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer clear(q.names)
	return slices.Sorted(maps.Keys(q.names))
}

// Stored queues a new object for detection if it is a zip. A nil Keeper ignores it.
func (k *Keeper) Stored(e store.Entry) {
	if k != nil && strings.HasSuffix(e.Name, ".zip") {
		k.queue.add(e.Name)
	}
}

// Run detects licenses in the background and maintains the table until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	var passes sync.WaitGroup
	defer passes.Wait()
	passes.Go(func() {
		for delay := firstPass; work.Sleep(ctx, delay) == nil; delay = passInterval {
			if err := k.pass(ctx); err != nil && ctx.Err() == nil {
				k.cfg.Logger.WarnContext(ctx, "cannot examine the licenses of all stored zips", "err", err)
			}
		}
	})
	ticker := time.NewTicker(queueInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-ticker.C:
		case <-k.queue.urgent:
		}
		for _, name := range k.queue.take() {
			if ctx.Err() == nil {
				k.detectStored(ctx, name)
			}
		}
		if err := k.results.save(); err != nil {
			k.cfg.Logger.DebugContext(ctx, "cannot save detected licenses", "err", err) // the disk reports its own failures
		}
	}
	return nil
}

// pass examines the zips that have changed since the last pass or, if those are unknown, all zips.
// It then deletes the results of zips that are gone, if there can be any.
func (k *Keeper) pass(ctx context.Context) error {
	resumed := time.Now()
	pace := func() bool {
		if worked := time.Since(resumed); worked >= 10*time.Millisecond {
			_ = work.Sleep(ctx, min(pauseFactor*worked, time.Minute))
			resumed = time.Now()
		}
		return ctx.Err() == nil
	}
	removed := false
	examine := func(name string) bool {
		if strings.HasSuffix(name, ".zip") {
			_, err := k.cfg.Disk.Stat(name)
			if removed = removed || err != nil; !errors.Is(err, fs.ErrNotExist) {
				k.detectStored(ctx, name)
			}
		}
		return pace()
	}
	log := changes.Reader{DB: k.cfg.Disk.Tables(), Name: resultsTable, Revision: strconv.Itoa(license.Revision)}
	err := log.CatchUp(ctx, func(names []string) error {
		for _, name := range names {
			if !examine(name) {
				break
			}
		}
		return errors.Join(k.results.save(), ctx.Err())
	}, func() error {
		removed = true
		err := k.cfg.Disk.Walk(ctx, "", func(e store.Entry) bool { return examine(e.Name) })
		return errors.Join(err, k.results.save(), ctx.Err())
	})
	for from := ""; removed && err == nil && pace(); {
		from, err = k.results.sweep(from, func(name, sum string) bool {
			entry, err := k.cfg.Disk.Stat(name)
			return string(entry.SHA256[:]) == sum || err != nil && !errors.Is(err, fs.ErrNotExist)
		})
		if from == "" {
			break
		}
	}
	return err
}
