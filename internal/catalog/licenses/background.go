package licenses

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

const (
	// queueInterval is how often new zips are examined and results are saved.
	queueInterval = 30 * time.Second
	// The first pass over all zips starts after firstPass, and the others after passInterval. They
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

// pass examines every zip without a result, and deletes the results of zips that are gone.
func (k *Keeper) pass(ctx context.Context) error {
	resumed := time.Now()
	pace := func() bool {
		if worked := time.Since(resumed); worked >= 10*time.Millisecond {
			_ = work.Sleep(ctx, min(pauseFactor*worked, time.Minute))
			resumed = time.Now()
		}
		return ctx.Err() == nil
	}
	err := k.cfg.Disk.Walk(ctx, "", func(e store.Entry) bool {
		if strings.HasSuffix(e.Name, ".zip") {
			k.detectStored(ctx, e.Name)
		}
		return pace()
	})
	for from := ""; err == nil && pace(); {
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
