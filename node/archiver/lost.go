package archiver

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
)

// sightings has the names that the running listing has returned, and those that were marked as
// archived since it began, which it may have passed already. It is empty between listings.
type sightings struct {
	mu    sync.Mutex
	names *hashSet // nil between listings
}

func (s *sightings) reset(names *hashSet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names = names
}

func (s *sightings) add(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.names != nil {
		s.names.add(xxhash.Sum64String(name))
	}
}

// addFile adds a file and its module, like catalog.addFile.
func (s *sightings) addFile(name string) {
	module, _, _ := strings.Cut(name, "/@")
	s.add(module)
	s.add(name)
}

// contains must be called only during a listing.
func (s *sightings) contains(hash uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.names.contains(hash)
}

// mark records that the files are in the archive.
func (k *Keeper) mark(entries ...store.Entry) error {
	for _, e := range entries {
		k.sighted.addFile(e.Name)
		k.catalog.addFile(e.Name)
	}
	return k.cfg.Disk.Archived(entries...)
}

// listingIsShort reports whether a complete listing lacks a name in the catalog, which has every marked file.
func (k *Keeper) listingIsShort() bool {
	k.sighted.add(factMarked)
	k.sighted.add(factListed)
	return slices.ContainsFunc(k.catalog.hashes(), func(hash uint64) bool { return !k.sighted.contains(hash) })
}

// requeueLost makes the marked files that a complete listing lacks pending again. It reads the
// index only if a file may be missing.
func (k *Keeper) requeueLost(ctx context.Context) {
	if !k.listingIsShort() {
		return
	}
	var pacer work.Pacer
	var failure error
	files, example := 0, ""
	for from := ""; ; {
		marked, next, err := k.cfg.Disk.Marked(from, sweepPage)
		lost := slices.DeleteFunc(marked, func(e store.Entry) bool { return k.sighted.contains(xxhash.Sum64String(e.Name)) })
		if len(lost) > 0 {
			files, example = files+len(lost), lost[0].Name
			failure = cmp.Or(failure, k.requeue(lost))
		}
		failure = cmp.Or(failure, err)
		if from = next; err != nil || from == "" || pacer.Pause(ctx) != nil {
			break
		}
	}
	if files > 0 {
		k.log.WarnContext(ctx, "cached files are missing from the archive: check that no lifecycle rule or other program deletes them", "files", files, "key", example)
	}
	if failure != nil && ctx.Err() == nil {
		k.log.WarnContext(ctx, "cannot compare the index with the archive's listing", "err", failure)
	}
}

// requeue removes the marks of lost files and queues them, even if the index cannot be written.
// Every replica does so, because the others may have evicted the files.
func (k *Keeper) requeue(lost []store.Entry) error {
	err := k.cfg.Disk.Unmark(lost...)
	if k.cfg.ReadOnly {
		return err
	}
	k.listings.cache.Purge()
	k.proofs.Purge() // the proofs may be lost too
	names := make(map[string]bool, len(lost))
	for _, e := range lost {
		names[e.Name] = true
		k.fetched.Remove(e.Name)
	}
	for _, e := range lost {
		k.queue.add(e, time.Now(), true) // if the queue is full, a sweep finds the file
	}
	rows, readErr := table.Missing(k.cfg.Tables, unarchivedTable, names)
	return cmp.Or(err, readErr, table.ApplyInBatches(k.cfg.Tables, rows))
}
