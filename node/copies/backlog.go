package copies

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	batchDelay = 100 * time.Millisecond // time to collect objects into one call
	maxBatch   = 1024                   // maximum objects per call; see peer.proto

	maxRetryDelay = time.Minute
	quickRetries  = 10 // number of retries at most 1 s apart before the backoff starts, so that a pull of up to 6 s is confirmed promptly
	maxRetries    = 28 // per object, counted only while the member is reachable; about 10 minutes in total
)

// Limits of one member's backlog.
const (
	maxBacklog      = 100_000
	maxBacklogBytes = 64 << 20 // measured as the size of the hint file
)

// backlog holds the objects that one member has not confirmed. At most one goroutine delivers it at
// a time, and only that goroutine writes its hint file while the Keeper is running.
type backlog struct {
	id   string
	log  *slog.Logger
	path string // hint file; if empty, hints are not saved
	wake work.Signal

	wasMember bool // the member has been in the view; used only by the delivery goroutine

	mu         sync.Mutex // guards the fields below
	delivering bool       // a delivery goroutine is running
	entries    map[string]*backlogEntry
	bytes      int64
	unsynced   bool // the backlog overflowed and was dropped
	dirty      bool // the hint file is out of date
	hinted     int  // number of objects in the hint file
	fileExists bool
	nextSave   time.Time // earliest time at which persistThrottled writes again
}

type backlogEntry struct {
	since      time.Time // when the object was stored on this node
	due        time.Time // time of the next announcement
	attempts   int       // announcements so far
	bestEffort bool      // dropped, rather than saved as a hint, if the member is down
}

func (k *Keeper) newBacklog(id string) *backlog {
	return &backlog{id: id, log: k.log.With("peer", id), path: k.hintPath(id), wake: work.NewSignal(), entries: map[string]*backlogEntry{}}
}

func (b *backlog) add(name string, bestEffort bool) {
	now := time.Now()
	b.put(name, backlogEntry{since: now, due: now, bestEffort: bestEffort})
	b.wake.Notify()
}

// put adds an entry, or resets the retries of an existing one. If b overflows, put empties it, and
// anti-entropy must copy the objects instead.
func (b *backlog) put(name string, w backlogEntry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if old := b.entries[name]; old != nil {
		old.due, old.attempts = w.due, 0
		return
	}
	b.entries[name], b.dirty = &w, true
	if b.bytes += lineSize(name); len(b.entries) > maxBacklog || b.bytes > maxBacklogBytes {
		b.log.Warn("replication backlog is full, dropping it", "objects", len(b.entries))
		clear(b.entries)
		b.bytes, b.unsynced = 0, true
	}
}

// due returns up to maxBatch objects to announce now, and the time until another object is due. If
// the backlog is empty, it marks delivery as stopped, and the calling goroutine must exit.
func (b *backlog) due() (batch []string, pause time.Duration, empty bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == 0 {
		b.delivering = false
		return nil, 0, true
	}
	now := time.Now()
	pause = maxRetryDelay
	for name, w := range b.entries {
		if wait := w.due.Sub(now); wait > 0 {
			pause = min(pause, wait)
		} else if len(batch) < maxBatch {
			batch = append(batch, name)
		}
	}
	return batch, pause, false
}

func (b *backlog) drop(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dropLocked(name)
}

// dropLocked is like drop, but b.mu must be held.
func (b *backlog) dropLocked(name string) {
	if b.entries[name] != nil {
		b.bytes -= lineSize(name)
		b.dirty = true
		delete(b.entries, name)
	}
}

// retryTimes maps an attempt count to the time of the next announcement. The objects of a batch
// share these times, because separate jitter for each would split the batch into many calls.
type retryTimes map[int]time.Time

func (r retryTimes) after(earlier int) time.Time {
	if _, ok := r[earlier]; !ok {
		r[earlier] = time.Now().Add(work.Backoff{Min: time.Second, Max: maxRetryDelay}.Delay(earlier - quickRetries))
	}
	return r[earlier]
}

// scheduleRetry schedules another announcement or, after maxRetries, drops the object.
func (b *backlog) scheduleRetry(name string, retries retryTimes) (gaveUp bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.entries[name]
	if w == nil {
		return false
	}
	w.due = retries.after(w.attempts)
	if w.attempts++; w.attempts > maxRetries {
		b.dropLocked(name)
		return true
	}
	return false
}

// postpone delays an object's announcement by maxRetryDelay without counting an attempt.
func (b *backlog) postpone(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if w := b.entries[name]; w != nil {
		w.due = time.Now().Add(maxRetryDelay)
	}
}

// oldest returns when the oldest unconfirmed object was stored, ignoring best-effort entries.
func (b *backlog) oldest() (since time.Time, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range b.entries {
		if !w.bestEffort && (!ok || w.since.Before(since)) {
			since, ok = w.since, true
		}
	}
	return since, ok
}

func (b *backlog) hints() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return min(b.hinted, len(b.entries))
}

func (b *backlog) isUnsynced() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.unsynced
}

func (b *backlog) markSynced() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unsynced, b.dirty = false, true
}

func (b *backlog) discard() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.entries)
	b.bytes, b.unsynced, b.dirty = 0, false, true
}

// persistThrottled is like persist, but skips calls so that writing takes at most 5% of the time.
func (b *backlog) persistThrottled() {
	if start := time.Now(); start.After(b.nextSave) {
		b.persist()
		b.nextSave = start.Add(20 * time.Since(start))
	}
}

// persistIfEmpty updates the hint file, usually by removing it, if the backlog is empty.
func (b *backlog) persistIfEmpty() {
	b.mu.Lock()
	empty := len(b.entries) == 0
	b.mu.Unlock()
	if empty {
		b.persist()
	}
}

// persist durably writes the backlog to the hint file. Best-effort entries are dropped instead.
func (b *backlog) persist() {
	b.mu.Lock()
	if !b.dirty {
		b.mu.Unlock()
		return
	}
	var text []byte
	if b.unsynced {
		text = append(text, unsyncedMark+"\n"...)
	}
	for name, w := range b.entries {
		if w.bestEffort {
			b.dropLocked(name)
		} else {
			text = fmt.Appendf(text, "%d %s\n", w.since.Unix(), name)
		}
	}
	b.hinted, b.dirty = len(b.entries), false
	b.mu.Unlock()
	if err := b.write(text); err != nil {
		b.log.Error("failed to save replication hints", "path", b.path, "err", err)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.dirty = true
	}
}

func (b *backlog) write(text []byte) error {
	switch {
	case b.path == "", len(text) == 0 && !b.fileExists:
		return nil
	case len(text) > 0:
		b.fileExists = true
		if err := os.MkdirAll(filepath.Dir(b.path), 0o700); err != nil {
			return err
		}
		return sysfile.WriteAtomic(b.path, text, 0o600)
	}
	if err := os.Remove(b.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	b.fileExists = false
	return nil
}

// A hint file has one line per object: the time it was stored in Unix seconds, a space, and the
// target. Lines of delivered objects remain until the file is rewritten or the backlog is empty. A
// line consisting of unsyncedMark records that the backlog overflowed.
const (
	hintSuffix   = ".hints"
	unsyncedMark = "unsynced"
)

func lineSize(name string) int64 { return int64(len("1234567890 \n") + len(name)) }

func (k *Keeper) hintPath(id string) string {
	if k.cfg.Dir == "" {
		return ""
	}
	return filepath.Join(k.cfg.Dir, id+hintSuffix)
}

func (k *Keeper) loadHints(ctx context.Context) {
	if k.cfg.Dir == "" {
		return
	}
	files, err := os.ReadDir(k.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.log.ErrorContext(ctx, "failed to read replication hints", "path", k.cfg.Dir, "err", err)
	}
	for _, file := range files {
		id, ok := strings.CutSuffix(file.Name(), hintSuffix)
		if !ok || ring.CheckName("node id", id, 1, ring.MaxIDLen) != nil {
			continue
		}
		if err := k.loadHintFile(id); err != nil {
			k.log.ErrorContext(ctx, "failed to read replication hints", "peer", id, "err", err)
		}
	}
}

func (k *Keeper) loadHintFile(id string) error {
	f, err := os.Open(k.hintPath(id))
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // read-only file
	k.mu.Lock()
	defer k.mu.Unlock()
	b, unsynced := k.backlog(id), false
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if lines.Text() == unsyncedMark {
			unsynced = true
		} else if name, since, ok := parseHint(lines.Text()); ok {
			b.put(name, backlogEntry{since: since, due: time.Now()})
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hinted, b.fileExists, b.dirty = len(b.entries), true, true
	b.unsynced = b.unsynced || unsynced || lines.Err() != nil
	return lines.Err()
}

func parseHint(line string) (name string, since time.Time, ok bool) {
	number, name, _ := strings.Cut(line, " ")
	seconds, err := strconv.ParseInt(number, 10, 64)
	t, parseErr := target.Parse(name)
	if since = time.Unix(seconds, 0); since.After(time.Now()) { // the clock was set back
		since = time.Now()
	}
	return name, since, err == nil && parseErr == nil && isReplicated(t.Kind)
}
