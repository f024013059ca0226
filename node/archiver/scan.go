package archiver

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// The interval between complete listings of the archive grows with its number of files, within
// limits. With 1000 files per list request, each node averages one request per 100 seconds.
const (
	minScanInterval     = 10 * time.Minute
	maxScanInterval     = 24 * time.Hour
	scanIntervalPerFile = 100 * time.Millisecond
	damageInterval      = time.Minute // between checks for damage to the table, which causes a listing
	scanTimeout         = 2 * time.Hour
)

func (k *Keeper) scanLoop(ctx context.Context) {
	passes := task.Periodic(ctx, "archive-scan")
	for failures := 0; ctx.Err() == nil; {
		files, err := k.scan(ctx)
		delay := min(max(minScanInterval, time.Duration(files)*scanIntervalPerFile), maxScanInterval)
		if err != nil {
			k.log.DebugContext(ctx, "cannot list the archive, retrying", "err", err)
			delay = work.Backoff{Min: time.Second, Max: max(probeInterval, time.Duration(files)*scanIntervalPerFile)}.Delay(failures)
			failures++
		} else {
			failures = 0
			passes.Succeeded()
		}
		k.checkPublished(ctx)
		for work.Sleep(ctx, min(delay, damageInterval)) == nil && delay > damageInterval && !k.contents.isDamaged() {
			delay -= damageInterval
			if k.gone.Load() != nil {
				k.checkPublished(ctx)
			}
		}
	}
}

func (k *Keeper) scan(ctx context.Context) (files int, err error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	defer work.Recover(ctx, k.log, "listing the archive", &err)
	layout := layoutCheck{zips: map[string]string{}, lists: map[string]bool{}}
	start := time.Now()
	k.contents.startListing()
	k.sighted.reset(new(hashSet))
	defer k.sighted.reset(nil)
	var seen []uint64
	var pacer work.Pacer
	for file, err := range k.store.List(ctx, "", "") {
		if err != nil {
			k.contents.listed.Store(false)
			return files, err
		}
		if files++; files > contentsPage {
			_ = pacer.Pause(ctx) // the listing returns the error
		}
		seen = k.contents.found(file, seen)
		k.sighted.addFile(file.Name)
		layout.add(file)
	}
	k.catalog.add(factListed)
	k.requeueLost(ctx)
	example := layout.foreign()
	if old := k.foreign.Swap(&example); example != "" && (old == nil || *old == "") {
		k.log.WarnContext(ctx, "the archive contains another proxy's storage, which is only partly readable: "+
			"use an empty prefix as --archive, and run 'ringmod import' on the old bucket or directory", "key", example)
	}
	if err := k.contents.reconcile(ctx, k.store, completeListing{start, seen, &k.sighted}); err != nil && ctx.Err() == nil {
		k.log.WarnContext(ctx, "cannot update the table of archived versions, so the inventory is partial", "err", err)
	}
	return files, nil
}

// layoutCheck detects an archive in the storage layout of the Athens proxy: capitals are not
// escaped, a version may be a directory with source.zip, and no module has a list.
type layoutCheck struct {
	example string
	zips    map[string]string // by module: one of its zips that is older than listDelay
	lists   map[string]bool   // modules that have a version list
}

// listDelay is how old an archived zip must be before a missing version list counts as a sign that
// the archive has another proxy's layout.
const listDelay = time.Hour

func (l *layoutCheck) add(file archive.Info) {
	module, rest, ok := strings.Cut(file.Name, "/@v/")
	switch {
	case !ok && path.Base(file.Name) == "source.zip", ok && module != strings.ToLower(module):
		l.example = file.Name
	case rest == "list":
		l.lists[module] = true
	case path.Ext(rest) == ".zip" && time.Since(file.Modified) > listDelay:
		l.zips[module] = file.Name
	}
}

// foreign returns a file that indicates another proxy's layout, or "". A few modules without a list
// are normal: a version whose .info could not be fetched is not listed.
func (l *layoutCheck) foreign() string {
	example, unlisted := l.example, 0
	for module, zip := range l.zips {
		if !l.lists[module] {
			example = max(example, zip)
			unlisted++
		}
	}
	if l.example == "" && 2*unlisted > len(l.zips) {
		return example
	}
	return l.example
}
