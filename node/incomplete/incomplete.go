// Package incomplete feeds a node's [completion.Queue], and remembers across restarts what it has yet to fetch.
//
// A new zip or list enters the queue immediately. A periodic pass finds all other incomplete versions, among the zips
// that have changed or have been used. It keeps them in a table, together with the items that have failed:
//
//	name of the item → empty, or failures(uvarint) next attempt(varint, Unix seconds) private(bool)
package incomplete

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	tableName = "incomplete-versions"
	pageRows  = 256
	maxUsed   = 1 << 15

	firstPass    = 45 * time.Second
	passInterval = 5 * time.Minute
	// recentUse keeps an upgrade from contacting the sources of all modules that were ever stored.
	recentUse = 7 * 24 * time.Hour
)

var retryBackoff = work.Backoff{Min: passInterval, Max: 7 * 24 * time.Hour}

// Node is the node whose modules are completed.
type Node interface {
	// Holdings and Fetch are as in completion.Config.
	Holdings(item completion.Item) completion.Holdings
	Fetch(ctx context.Context, item completion.Item, t target.Target) error
	// Archive copies the saved responses of a module to the archive.
	Archive(ctx context.Context, path string)
	// Coordinates reports whether this node is the first in its region for a zip. The other replicas leave its module to it.
	Coordinates(zip target.Target) bool
	IsPrivate(t target.Target) bool
}

// Config configures a Tracker.
type Config struct {
	Node     Node
	Store    store.Store
	Tables   table.DB // of Store
	Verifies bool     // the node has a checksum database
	Archives bool
	Used     func(name string) (last time.Time, recent float64)
	Source   func(path string) string
	Log      *slog.Logger
}

// Tracker tracks the incomplete modules of one node.
type Tracker struct {
	cfg   Config
	queue work.Late[*completion.Queue]
	seen  lru.Cache[string, bool] // the zips that have been used since the start

	// The rows of the table that are not in the queue: those that a restart has interrupted, and those that have failed.
	interrupted, postponed atomic.Int64

	mu   sync.Mutex
	used []string // those that no pass has examined
}

// New returns a Tracker, which ignores all items until Run is called.
func New(cfg Config) *Tracker {
	return &Tracker{cfg: cfg, seen: lru.New[string, bool](maxUsed)}
}

// Add queues a zip that has just been stored, or a list that a source has just sent. It does not block.
func (k *Tracker) Add(t target.Target) {
	if q := k.queue.OrZero(); q != nil && k.mayFetch(t, false) {
		q.Add(completion.Item{Target: t})
	}
}

// Keep is like Add for items that no pass could find again after a crash.
func (k *Tracker) Keep(ctx context.Context, items []target.Target) {
	k.save(ctx, items)
	for _, t := range items {
		k.Add(t)
	}
}

// Use has the next pass examine a stored zip, if this is its first use since the start. It does not block.
func (k *Tracker) Use(zip target.Target) {
	if known, _ := k.seen.ContainsOrAdd(zip.String(), true); known {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.used) < maxUsed {
		k.used = append(k.used, zip.String())
	}
}

// Postponed returns the number of items that have failed, and await another attempt.
func (k *Tracker) Postponed() int { return int(k.postponed.Load()) }

// Backlog returns the number of items that await their first attempt, or are in progress.
func (k *Tracker) Backlog() int {
	if q := k.queue.OrZero(); q != nil {
		return q.Len() + int(k.interrupted.Load())
	}
	return 0
}

// Run completes modules until ctx ends.
func (k *Tracker) Run(ctx context.Context) {
	q := completion.NewQueue(completion.Config{Holdings: k.cfg.Node.Holdings, Fetch: k.fetch, Source: k.cfg.Source, Done: k.done, Log: k.cfg.Log})
	k.queue.Set(q)
	k.logTableError(ctx, k.queueDue(nil))
	passes := task.Periodic(ctx, "version-completion")
	for delay := firstPass; work.Sleep(ctx, work.Jitter(delay, 0.2)) == nil; delay = passInterval {
		k.logTableError(ctx, passes.Record(errors.Join(k.findIncomplete(ctx), k.queueDue(q))))
	}
	k.save(ctx, sliceutil.Map(q.Stop(), func(item completion.Item) target.Target { return item.Target }))
}

// fetch skips the files of a zip that has been evicted since it was queued. Checking them could download the zip again.
func (k *Tracker) fetch(ctx context.Context, item completion.Item, t target.Target) error {
	if item.Kind == target.Zip && !k.mayFetch(item.Target, false) {
		return nil
	}
	return k.cfg.Node.Fetch(ctx, item, t)
}

func (k *Tracker) save(ctx context.Context, items []target.Target) {
	var rows []table.Change
	for _, t := range items {
		rows = append(rows, table.Put(tableName, t.String(), retry{private: k.cfg.Node.IsPrivate(t)}.encode()))
	}
	k.logTableError(ctx, table.ApplyInBatches(k.cfg.Tables, rows))
}

func (k *Tracker) logTableError(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		k.cfg.Log.DebugContext(ctx, "cannot update the table of incomplete versions", "err", err) // the disk reports its own failures
	}
}

// done removes an item's row, or schedules another attempt.
func (k *Tracker) done(ctx context.Context, item completion.Item, failure error) {
	if failure == nil && item.Kind == target.Zip {
		k.cfg.Node.Archive(ctx, item.Path)
	}
	values, err := k.cfg.Tables.Get(tableName, item.String())
	hasRow := err == nil && values[0] != nil
	switch {
	case failure != nil:
		next := retry{failures: 1, private: k.cfg.Node.IsPrivate(item.Target)} // due at the next pass
		if hasRow {
			next.failures += decodeRetry(values[0]).failures
		}
		if next.failures > 1 {
			next.due = time.Now().Add(retryBackoff.Delay(int(next.failures - 2)))
		}
		k.postponed.Add(1)
		err = k.cfg.Tables.Apply(table.Put(tableName, item.String(), next.encode()))
	case hasRow:
		err = k.cfg.Tables.Apply(table.Delete(tableName, item.String()))
	}
	k.logTableError(ctx, err)
}

// mayFetch reports whether an item is worth completing, and its name may be sent to its current source.
func (k *Tracker) mayFetch(t target.Target, wasPrivate bool) bool {
	if t.Kind != target.Zip {
		return !wasPrivate || k.cfg.Node.IsPrivate(t)
	}
	entry, err := k.cfg.Store.Stat(t.String())
	if err != nil {
		return false
	}
	// A zip that the checksum database has not confirmed may be private, although its pattern has been removed.
	if mayLeak := !entry.Verified && k.cfg.Verifies && !k.cfg.Node.IsPrivate(t); mayLeak {
		return false
	}
	if time.Since(entry.Stored) < recentUse {
		return true
	}
	lastUse, _ := k.cfg.Used(t.String())
	return time.Since(lastUse) < recentUse
}

// findIncomplete adds the incomplete versions among the changed and the used objects to the table.
func (k *Tracker) findIncomplete(ctx context.Context) error {
	k.mu.Lock()
	used := k.used
	k.used = nil
	k.mu.Unlock()
	var pacer work.Pacer
	examine := func(names []string, mayBeUnarchived bool) error {
		var rows []table.Change
		for _, name := range names {
			if k.needsWork(ctx, name, mayBeUnarchived) {
				rows = append(rows, table.Put(tableName, name, retry{}.encode()))
			}
			if err := pacer.Pause(ctx); err != nil {
				return err
			}
		}
		return table.ApplyInBatches(k.cfg.Tables, rows)
	}
	changed := func(names []string) error { return examine(names, k.cfg.Archives) }
	return errors.Join(examine(used, false), changes.Reader{DB: k.cfg.Tables, Name: tableName, Revision: "with lists"}.CatchUp(ctx, changed, func() error {
		var page []string
		var pageErr error
		err := k.cfg.Store.Walk(ctx, "", func(e store.Entry) bool {
			page = append(page, e.Name)
			if len(page) == pageRows {
				pageErr = changed(page)
				page = nil
			}
			return pageErr == nil
		})
		return errors.Join(err, pageErr, changed(page))
	}))
}

func (k *Tracker) needsWork(ctx context.Context, name string, mayBeUnarchived bool) bool {
	zip, err := target.Parse(name)
	if err != nil || zip.Kind != target.Zip || !k.mayFetch(zip, false) {
		return false
	}
	missing, err := completion.Missing(ctx, k.cfg.Node.Holdings(completion.Item{Target: zip}), zip)
	if slices.ContainsFunc(missing, func(t target.Target) bool { return t.Version == zip.Version }) {
		return true
	}
	return (len(missing) > 0 || err != nil || mayBeUnarchived) && k.cfg.Node.Coordinates(zip)
}

// queueDue queues the items of the table whose next attempt is due, and counts the others. If q is nil, it counts all.
func (k *Tracker) queueDue(q *completion.Queue) error {
	var interrupted, postponed int64
	defer func() {
		k.interrupted.Store(interrupted)
		k.postponed.Store(postponed)
	}()
	for from := ""; ; {
		rows, next, err := k.cfg.Tables.Scan(tableName, from, pageRows)
		var obsolete []table.Change
		for _, row := range rows {
			t, parseErr := target.Parse(row.Key)
			switch r := decodeRetry(row.Value); {
			case q == nil && r.failures == 0:
				interrupted++
			case q == nil, time.Now().Before(r.due):
				postponed++
			case parseErr != nil || !k.mayFetch(t, r.private):
				obsolete = append(obsolete, table.Delete(tableName, row.Key))
			default:
				q.Add(completion.Item{Target: t})
			}
		}
		if err := errors.Join(err, table.ApplyInBatches(k.cfg.Tables, obsolete)); err != nil || next == "" {
			return err
		}
		from = next
	}
}

// retry is the value of a row.
type retry struct {
	failures uint64
	due      time.Time
	private  bool // the module was private when the row was written
}

func (r retry) encode() []byte {
	return table.AppendBool(binary.AppendVarint(binary.AppendUvarint(nil, r.failures), r.due.Unix()), r.private)
}

// decodeRetry reads the fields that are missing as zero.
func decodeRetry(value []byte) retry {
	d := table.Decoder{Rest: value}
	return retry{d.Uvarint(), time.Unix(d.Varint(), 0), d.Bool()}
}
