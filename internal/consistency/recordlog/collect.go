package recordlog

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// This file records the hash and storage time of each unverified .mod and zip. The store calls Stored
// after each commit, and collect turns those files into sightings in batches. After a crash, scanFiles
// finds the files that were committed but not yet recorded.

const (
	// startDelay lets a starting node find the other nodes, whose clocks correct its own.
	startDelay = 10 * time.Second
	// batchInterval is how long new files and tree heads are gathered for one write.
	batchInterval = 500 * time.Millisecond
	// scanInterval is how often the changed files are examined, which bounds the work after a restart.
	scanInterval = 10 * time.Minute
	maxArrivals  = 10_000
	// Until ages are used, a node keeps one tree head per idleHeadInterval, after idleHeadBurst.
	idleHeadInterval = 10 * time.Minute
	idleHeadBurst    = 16
)

// arrivals is what has not been turned into evidence yet. Its times are those of the local clock.
type arrivals struct {
	files  []store.Entry
	rescan bool  // files were dropped, so the disk must be scanned
	head   point // the largest tree, or zero
}

// needsSighting reports whether e is a .mod or zip that no checksum record covers, or is a candidate for Retracting.
func (l *Log) needsSighting(e *store.Entry) bool {
	mayRetract := l.cfg.Offline && path.Ext(e.Name) == ".mod"
	return e.H1 != "" && (!e.Verified || mayRetract)
}

// Stored notes that the node has committed an object. It does not wait for I/O, and a nil Log ignores it.
func (l *Log) Stored(e store.Entry) {
	if l == nil || !l.needsSighting(&e) {
		return
	}
	l.arrive(func(a *arrivals) {
		if len(a.files) < maxArrivals {
			a.files = append(a.files, e)
		} else {
			a.rescan = true
		}
	})
}

func (l *Log) arrive(change func(*arrivals)) {
	l.arrivalsMu.Lock()
	change(&l.arrivals)
	l.arrivalsMu.Unlock()
	l.active.Open()
	l.arrived.Notify()
}

// collect adds the evidence of the stored files, and then that of arrivals, until ctx ends.
func (l *Log) collect(ctx context.Context) {
	if l.ready.Wait(ctx) != nil {
		return
	}
	log := changes.Reader{DB: l.cfg.Tables, Name: sightingsTable, Revision: "with .mod files"}
	if l.cfg.Offline {
		log.Revision += " and retractions"
	}
	if !l.restored {
		_ = log.Reset() // the disk reports its own failures
	}
	passes := task.Periodic(ctx, "record-scan")
	l.scanFiles(ctx, log, passes)
	scans := time.Tick(scanInterval)
	heads := rate.NewLimiter(rate.Every(idleHeadInterval), idleHeadBurst)
	var postponed <-chan time.Time
	for {
		select {
		case <-l.arrived:
		case <-postponed:
		case <-scans:
			l.scanFiles(ctx, log, passes)
			continue
		case <-ctx.Done():
			return
		}
		_ = work.Sleep(ctx, batchInterval)
		used := l.inUse()
		l.arrivalsMu.Lock()
		a := l.arrivals
		l.arrivals, postponed = arrivals{}, nil
		headCanWait := a.head.size > 0 && !used && ctx.Err() == nil
		if headCanWait && !heads.Allow() {
			l.arrivals.head, a.head, postponed = a.head, point{}, time.After(compareInterval)
		}
		l.arrivalsMu.Unlock()

		e := l.sightingsOf(l.withoutPlainMods(ctx, a.files))
		if p := (point{a.head.size, a.head.time + Instant(l.clock.offset())}); l.plausible(p) {
			e.trees = []observation{{p, l.key}}
		}
		if l.add(e) == nil && a.rescan { // after an error, the next scan adds the files
			l.scanFiles(ctx, log, passes)
		}
	}
}

// scanFiles adds the sightings that are missing after an upgrade, a crash or the adoption of files.
func (l *Log) scanFiles(ctx context.Context, log changes.Reader, passes *task.Passes) {
	err := log.CatchUp(ctx, func(names []string) error {
		return l.addStored(ctx, slices.DeleteFunc(names, func(name string) bool { return path.Ext(name) != ".zip" && path.Ext(name) != ".mod" }))
	}, func() error { return l.addStored(ctx, []string{""}) })
	if passes.Record(err) != nil && ctx.Err() == nil && !errors.Is(err, store.ErrReadOnly) {
		l.cfg.Logger.WarnContext(ctx, "cannot list all stored files, so some versions may count as younger", "err", err)
	}
}

// addStored durably adds the sightings of the files whose names have one of the prefixes.
func (l *Log) addStored(ctx context.Context, prefixes []string) error {
	var (
		files   []store.Entry
		pacer   work.Pacer
		failure error
	)
	flush := func() error {
		err := l.add(l.sightingsOf(l.withoutPlainMods(ctx, files)))
		files = files[:0]
		l.AwaitFlush(ctx) // bounds what waits to be sent
		return cmp.Or(err, l.save(ctx), ctx.Err())
	}
	for _, prefix := range prefixes {
		err := l.cfg.Disk.Walk(ctx, prefix, func(e store.Entry) bool {
			if l.needsSighting(&e) {
				files = append(files, e)
			}
			failure = pacer.Pause(ctx)
			if len(files) == maxStatements {
				failure = cmp.Or(failure, flush())
			}
			return failure == nil
		})
		if err := cmp.Or(err, failure); err != nil {
			return err
		}
	}
	return flush()
}

// sightingsOf returns the hashes and storage times of files.
func (l *Log) sightingsOf(files []store.Entry) (e evidence) {
	offset, now := max(0, l.clock.offset()), InstantOf(l.clock.now())
	for _, file := range files {
		t, err := target.Parse(file.Name)
		if err != nil || file.H1 == "" || !file.Stored.After(earliestTime) {
			continue
		}
		at := min(now, InstantOf(file.Stored.Add(offset)))
		if t.Kind == target.Zip { // package age reads this key, so that the same content keeps its age after a purge
			e.sightings = append(e.sightings, Sighting{content.ZipKey(t.Module()), file.H1, at})
		}
		// Also record the hash under the key that Hashes reads, unless that is the key above or the file
		// predates the last purge or lift.
		if key, since := l.keyOf(t); key != content.ZipKey(t.Module()) && file.Stored.After(since) {
			e.sightings = append(e.sightings, Sighting{key, file.H1, at})
		}
	}
	return e
}
