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

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// Times of announcements.
const (
	batchDelay = 100 * time.Millisecond // what comes together goes together
	maxBatch   = 1024                   // objects in a call (peer.proto)

	maxRetryDelay = time.Minute
	quickRetries  = 10 // before the delay grows, so that a pull of up to 6 s is confirmed within a second
	maxRetries    = 28 // per object and reachable member: about 10 minutes
)

// Limits of what waits for one member.
const (
	maxBacklog      = 100_000
	maxBacklogBytes = 64 << 20 // of names, as in the file
)

// backlog is what waits for one member to confirm it, and its file of hints. One goroutine
// at a time delivers it; that one alone writes the file.
type backlog struct {
	id   string
	log  *slog.Logger
	path string // of the file; "" = none
	wake work.Signal

	wasMember bool // id has been in the view; used only by the delivering goroutine

	mu         sync.Mutex // guards what follows
	delivering bool       // a goroutine delivers it
	entries    map[string]*backlogEntry
	bytes      int64
	unsynced   bool      // something was dropped
	dirty      bool      // the file is not what waits
	hinted     int       // objects in the file
	fileExists bool      // the file does
	nextSave   time.Time // until when the file is not written again
}

type backlogEntry struct {
	since      time.Time // when it was stored here
	due        time.Time // when to tell, or tell again
	attempts   int       // so far
	bestEffort bool      // it is no hint when the member is down
}

func (k *Keeper) newBacklog(id string) *backlog {
	return &backlog{id: id, log: k.log.With("peer", id), path: k.hintPath(id), wake: work.NewSignal(), entries: map[string]*backlogEntry{}}
}

func (b *backlog) add(name string, bestEffort bool) {
	now := time.Now()
	b.put(name, backlogEntry{since: now, due: now, bestEffort: bestEffort})
	b.wake.Notify()
}

// put adds w, or tells again of what waits already. When there is too much, all is dropped
// and left to the comparison.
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

// due returns what is to be told now, at most maxBatch, and how long until there is
// more to tell. When nothing waits the caller ends delivering.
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

// remove is drop with mu held.
func (b *backlog) dropLocked(name string) {
	if b.entries[name] != nil {
		b.bytes -= lineSize(name)
		b.dirty = true
		delete(b.entries, name)
	}
}

// retryTimes holds the next announcement time of a batch, by the number of earlier announcements.
// Jitter per object would split the batch into many calls.
type retryTimes map[int]time.Time

func (r retryTimes) after(earlier int) time.Time {
	if _, ok := r[earlier]; !ok {
		r[earlier] = time.Now().Add(work.Backoff{Min: time.Second, Max: maxRetryDelay}.Delay(earlier - quickRetries))
	}
	return r[earlier]
}

// again schedules another announcement of an object, or drops it and returns true after maxRetries.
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

// postpone says that nothing can be told of an object now.
func (b *backlog) postpone(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if w := b.entries[name]; w != nil {
		w.due = time.Now().Add(maxRetryDelay)
	}
}

// oldest returns since when the object waits that waits longest.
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

// forget drops everything, as the member is gone for good.
func (b *backlog) discard() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.entries)
	b.bytes, b.unsynced, b.dirty = 0, false, true
}

// hint is persist while a member is down: it leaves the disk twenty times as long alone as
// the last time took.
func (b *backlog) persistThrottled() {
	if start := time.Now(); start.After(b.nextSave) {
		b.persist()
		b.nextSave = start.Add(20 * time.Since(start))
	}
}

// settle clears the file when nothing waits.
func (b *backlog) persistIfEmpty() {
	b.mu.Lock()
	empty := len(b.entries) == 0
	b.mu.Unlock()
	if empty {
		b.persist()
	}
}

// persist makes the file hold all that waits, durably, and drops what need not be kept.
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

// write replaces the file, or removes it if it is to be empty.
func (b *backlog) write(text []byte) error {
	switch {
	case b.path == "", len(text) == 0 && !b.fileExists:
		return nil
	case len(text) > 0:
		b.fileExists = true
		if err := os.MkdirAll(filepath.Dir(b.path), 0o777); err != nil {
			return err
		}
		return sysfile.WriteAtomic(b.path, text, 0o644)
	}
	if err := os.Remove(b.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	b.fileExists = false
	return nil
}

// A file of hints has a line for each object: when it was stored, in seconds since
// 1970, a space, the target. Lines of what was delivered since stay until the file
// is written anew or there is nothing left. The line unsyncedMark says that more was
// dropped.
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

// recall reads what an earlier process has left.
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
	defer f.Close() //nolint:errcheck // only read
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
