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
	gather   = 100 * time.Millisecond // what comes together goes together
	maxBatch = 1024                   // objects in a call (peer.proto)

	maxRetryDelay = time.Minute
	quickRetries  = 10 // before the delay grows, so that a pull of up to 6 s is confirmed within a second
	maxRetries    = 28 // per object and reachable member: about 10 minutes
)

// Limits of what waits for one member.
const (
	maxWaiting      = 100_000
	maxWaitingBytes = 64 << 20 // of names, as in the file
)

// backlog is what waits for one member to confirm it, and its file of hints. One goroutine
// at a time delivers it; that one alone writes the file.
type backlog struct {
	id   string
	log  *slog.Logger
	path string // of the file; "" = none
	wake work.Signal

	wasMember bool // id has been in the view; used only by the delivering goroutine

	mu        sync.Mutex // guards what follows
	delivered bool       // a goroutine delivers it
	waiting   map[string]*waiting
	bytes     int64
	unsynced  bool      // something was dropped
	changed   bool      // the file is not what waits
	hinted    int       // objects in the file
	exists    bool      // the file does
	rest      time.Time // until when the file is not written again
}

type waiting struct {
	since time.Time // when it was stored here
	due   time.Time // when to tell, or tell again
	tells int       // so far
	light bool      // it is no hint when the member is down
}

func (k *Keeper) newBacklog(id string) *backlog {
	return &backlog{id: id, log: k.log.With("peer", id), path: k.hintPath(id), wake: work.NewSignal(), waiting: map[string]*waiting{}}
}

func (b *backlog) add(name string, light bool) {
	now := time.Now()
	b.put(name, waiting{since: now, due: now, light: light})
	b.wake.Notify()
}

// put adds w, or tells again of what waits already. When there is too much, all is dropped
// and left to the comparison.
func (b *backlog) put(name string, w waiting) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if old := b.waiting[name]; old != nil {
		old.due, old.tells = w.due, 0
		return
	}
	b.waiting[name], b.changed = &w, true
	if b.bytes += lineSize(name); len(b.waiting) > maxWaiting || b.bytes > maxWaitingBytes {
		b.log.Warn("replication backlog is full, dropping it", "objects", len(b.waiting))
		clear(b.waiting)
		b.bytes, b.unsynced = 0, true
	}
}

// due returns what is to be told now, at most maxBatch, and how long until there is
// more to tell. When nothing waits the caller ends delivering.
func (b *backlog) due() (batch []string, pause time.Duration, empty bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		b.delivered = false
		return nil, 0, true
	}
	now := time.Now()
	pause = maxRetryDelay
	for name, w := range b.waiting {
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
	b.remove(name)
}

// remove is drop with mu held.
func (b *backlog) remove(name string) {
	if b.waiting[name] != nil {
		b.bytes -= lineSize(name)
		b.changed = true
		delete(b.waiting, name)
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
func (b *backlog) again(name string, retries retryTimes) (tooOften bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.waiting[name]
	if w == nil {
		return false
	}
	w.due = retries.after(w.tells)
	if w.tells++; w.tells > maxRetries {
		b.remove(name)
		return true
	}
	return false
}

// postpone says that nothing can be told of an object now.
func (b *backlog) postpone(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if w := b.waiting[name]; w != nil {
		w.due = time.Now().Add(maxRetryDelay)
	}
}

// oldest returns since when the object waits that waits longest.
func (b *backlog) oldest() (since time.Time, waits bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range b.waiting {
		if !w.light && (!waits || w.since.Before(since)) {
			since, waits = w.since, true
		}
	}
	return since, waits
}

func (b *backlog) hints() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return min(b.hinted, len(b.waiting))
}

func (b *backlog) isUnsynced() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.unsynced
}

func (b *backlog) synced() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unsynced, b.changed = false, true
}

// forget drops everything, as the member is gone for good.
func (b *backlog) forget() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.waiting)
	b.bytes, b.unsynced, b.changed = 0, false, true
}

// hint is persist while a member is down: it leaves the disk twenty times as long alone as
// the last time took.
func (b *backlog) hint() {
	if start := time.Now(); start.After(b.rest) {
		b.persist()
		b.rest = start.Add(20 * time.Since(start))
	}
}

// settle clears the file when nothing waits.
func (b *backlog) settle() {
	b.mu.Lock()
	empty := len(b.waiting) == 0
	b.mu.Unlock()
	if empty {
		b.persist()
	}
}

// persist makes the file hold all that waits, durably, and drops what need not be kept.
func (b *backlog) persist() {
	b.mu.Lock()
	if !b.changed {
		b.mu.Unlock()
		return
	}
	var text []byte
	if b.unsynced {
		text = append(text, unsyncedMark+"\n"...)
	}
	for name, w := range b.waiting {
		if w.light {
			b.remove(name)
		} else {
			text = fmt.Appendf(text, "%d %s\n", w.since.Unix(), name)
		}
	}
	b.hinted, b.changed = len(b.waiting), false
	b.mu.Unlock()
	if err := b.write(text); err != nil {
		b.log.Error("failed to save replication hints", "path", b.path, "err", err)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.changed = true
	}
}

// write replaces the file, or removes it if it is to be empty.
func (b *backlog) write(text []byte) error {
	switch {
	case b.path == "", len(text) == 0 && !b.exists:
		return nil
	case len(text) > 0:
		b.exists = true
		if err := os.MkdirAll(filepath.Dir(b.path), 0o777); err != nil {
			return err
		}
		return sysfile.WriteAtomic(b.path, text, 0o644)
	}
	if err := os.Remove(b.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	b.exists = false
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
func (k *Keeper) recall(ctx context.Context) {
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
		if err := k.recallOf(id); err != nil {
			k.log.ErrorContext(ctx, "failed to read replication hints", "peer", id, "err", err)
		}
	}
}

func (k *Keeper) recallOf(id string) error {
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
			b.put(name, waiting{since: since, due: time.Now()})
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hinted, b.exists, b.changed = len(b.waiting), true, true
	b.unsynced = b.unsynced || unsynced || lines.Err() != nil
	return lines.Err()
}

func parseHint(line string) (name string, since time.Time, ok bool) {
	number, name, _ := strings.Cut(line, " ")
	seconds, err := strconv.ParseInt(number, 10, 64)
	t, bad := target.Parse(name)
	if since = time.Unix(seconds, 0); since.After(time.Now()) { // the clock was set back
		since = time.Now()
	}
	return name, since, err == nil && bad == nil && travels(t.Kind)
}
