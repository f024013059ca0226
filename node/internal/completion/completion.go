// Package completion fetches the .mod and .info files of the versions whose zips are stored, and the lists of their modules.
//
// Each go command requests only the files that it needs: go mod tidy requests no .info, and go mod
// download fails without one. A cache that one command has filled must serve the others in an outage.
//
// A new zip is completed within seconds, from a queue in memory. A slow pass finds all other
// incomplete versions in the store's log of changes, and keeps them in a table:
//
//	name of the zip → empty, or failures(uvarint) next attempt(varint, Unix seconds)
//
// A second table has the latest versions of modules, until their .mod and .info are stored:
//
//	name of the zip → failures, next attempt, and the other fields of pending (time, time, bool)
package completion

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/table/changes"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/store"
)

const (
	tableName = "incomplete-versions"
	pageRows  = 256

	// queueDelay lets the command that requested a zip go first. It may request the other files itself.
	queueDelay = 3 * time.Second
	maxQueued  = 4096
	workers    = 4

	firstPass    = 45 * time.Second
	passInterval = 5 * time.Minute
	// upgradePassInterval applies while a node of an older release may fetch a zip, and leave its module to the replicas.
	upgradePassInterval = 15 * time.Second
	// fetchInterval is the pause after each version that the pass fetches.
	fetchInterval = 500 * time.Millisecond
	// maxFailures consecutive failures end a pass, because they suggest an outage.
	maxFailures = 8
)

var retryBackoff = work.Backoff{Min: passInterval, Max: 7 * 24 * time.Hour}

// Config configures a Completer.
type Config struct {
	Store  store.Store
	Tables table.DB // of Store; if nil, only new zips are completed
	// MayFetch reports whether the name of a stored zip may be sent to its current source.
	MayFetch func(zip target.Target, proof store.Proof) bool
	// Fetch stores a .mod or .info file, from another node or from its source.
	Fetch func(ctx context.Context, t target.Target) error
	// Modules, if set, has the list of each zip's module stored too.
	Modules Modules
	Orders  *refresh.Orders // required with Modules
	Log     *slog.Logger
}

// Completer completes the versions of one node.
type Completer struct {
	cfg                     Config
	queue                   chan queued
	moduleLock, versionLock work.KeyLock
	next                    map[string]string // by table: the row at which the next pass continues
}

// queued is a version in the queue, named by its zip.
type queued struct {
	zip    target.Target
	latest *pending // nil if the zip has just been stored
	due    time.Time
}

// New returns a Completer, which does nothing until Run is called.
func New(cfg Config) *Completer {
	return &Completer{cfg: cfg, queue: make(chan queued, maxQueued), next: map[string]string{}}
}

// Add queues a zip that has just been stored. If the queue is full, the zip is left to the slow pass.
func (c *Completer) Add(zip target.Target) {
	work.TrySend(c.queue, queued{zip: zip, due: time.Now().Add(queueDelay)})
}

// Run completes versions until ctx ends.
func (c *Completer) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	for range workers {
		group.Go(func() { work.Consume(ctx, c.queue, c.completeNew) })
	}
	if c.cfg.Tables == nil {
		return
	}
	if c.cfg.Modules != nil {
		group.Go(func() { c.renewProvisional(ctx) })
	}
	passes := task.Periodic(ctx, "version-completion")
	for delay := firstPass; work.Sleep(ctx, work.Jitter(delay, 0.2)) == nil; {
		c.logTableError(ctx, passes.Record(errors.Join(c.findIncomplete(ctx), c.completeDue(ctx), c.completeDueLatest(ctx))))
		if delay = passInterval; c.hasOlderNode() {
			delay = upgradePassInterval
		}
	}
}

func (c *Completer) hasOlderNode() bool { return c.cfg.Modules != nil && c.cfg.Modules.HasOlderNode() }

func (c *Completer) logTableError(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		c.cfg.Log.DebugContext(ctx, "cannot update the table of incomplete versions", "err", err) // the disk reports its own failures
	}
}

func (c *Completer) completeNew(ctx context.Context, v queued) {
	switch {
	case work.Sleep(ctx, time.Until(v.due)) != nil:
	case v.latest != nil:
		c.completeLatest(ctx, v.zip, *v.latest, false)
	default:
		c.complete(ctx, v.zip.String())
	}
}

// storedZip reports whether an object is a stored zip that may be completed.
func (c *Completer) storedZip(name string) (target.Target, bool) {
	zip, err := target.Parse(name)
	if err != nil || zip.Kind != target.Zip {
		return zip, false
	}
	entry, err := c.cfg.Store.Stat(name)
	return zip, err == nil && c.cfg.MayFetch(zip, entry.Proof)
}

// complete fetches what an object lacks, if it is a stored zip. final is false if a failure may be temporary.
func (c *Completer) complete(ctx context.Context, name string) (fetched, final bool) {
	zip, ok := c.storedZip(name)
	if !ok {
		return false, true
	}
	files := c.missingSiblings(zip)
	if !c.fetch(ctx, files) {
		return true, false
	}
	fetched, final = c.completeModule(ctx, zip)
	return fetched || len(files) > 0, final
}

func (c *Completer) missingSiblings(zip target.Target) (files []target.Target) {
	for _, kind := range []target.Kind{target.Mod, target.Info} {
		file, _ := zip.Sibling(kind)
		if _, err := c.cfg.Store.Stat(file.String()); errors.Is(err, fs.ErrNotExist) {
			files = append(files, file)
		}
	}
	return files
}

// fetch reports false if a failure may be temporary.
func (c *Completer) fetch(ctx context.Context, files []target.Target) (final bool) {
	for _, t := range files {
		if err := c.cfg.Fetch(ctx, t); !isFinal(err) {
			c.cfg.Log.DebugContext(ctx, "cannot complete a stored version", "key", t.String(), "err", err)
			return false
		}
	}
	return true
}

func isFinal(err error) bool {
	reason := cacheapi.ReasonOf(err)
	return err == nil || reason.Missing() || reason == cacheapi.Purged || reason == cacheapi.Mismatch
}

// findIncomplete adds the incomplete versions among the changed objects to the table.
func (c *Completer) findIncomplete(ctx context.Context) error {
	var pacer work.Pacer
	lastModule := "" // one version of each module is enough to complete the module
	hasOlderNode := c.hasOlderNode()
	isIncomplete := func(name string) bool {
		zip, ok := c.storedZip(name)
		if !ok {
			return false
		}
		isNextModule := c.cfg.Modules != nil && zip.Path != lastModule && (hasOlderNode || c.cfg.Modules.Coordinates(zip))
		if isNextModule {
			lastModule = zip.Path
		}
		return len(c.missingSiblings(zip)) > 0 || (isNextModule && !c.isModuleComplete(zip.Path))
	}
	add := func(names []string) error {
		var rows []table.Change
		for _, name := range names {
			if isIncomplete(name) {
				rows = append(rows, table.Put(tableName, name, nil))
			}
			if err := pacer.Pause(ctx); err != nil {
				return err
			}
		}
		return table.ApplyInBatches(c.cfg.Tables, rows)
	}
	return changes.Reader{DB: c.cfg.Tables, Name: tableName, Revision: "with lists"}.CatchUp(ctx, add, func() error {
		var page []string
		var addErr error
		err := c.cfg.Store.Walk(ctx, "", func(e store.Entry) bool {
			if page = append(page, e.Name); len(page) == pageRows {
				addErr = add(page)
				page = nil
			}
			return addErr == nil
		})
		return errors.Join(err, addErr, add(page))
	})
}

// completeDue fetches the files of the incomplete versions whose next attempt is due.
func (c *Completer) completeDue(ctx context.Context) error {
	var updates []table.Change
	err := c.eachDue(ctx, tableName, func(row table.Row) (fetched, final bool) {
		if fetched, final = c.complete(ctx, row.Key); final {
			updates = append(updates, table.Delete(tableName, row.Key))
		} else {
			updates = append(updates, table.Put(tableName, row.Key, decodeRetry(row.Value).postponed().encode()))
		}
		return fetched, final
	})
	return errors.Join(err, table.ApplyInBatches(c.cfg.Tables, updates))
}

// eachDue calls attempt for the rows of a table that are due. It reads a limited number of rows, and the next call continues after them.
func (c *Completer) eachDue(ctx context.Context, name string, attempt func(table.Row) (fetched, ok bool)) error {
	rows, next, err := c.cfg.Tables.Scan(name, c.next[name], int(passInterval/fetchInterval))
	if err != nil {
		return err
	}
	c.next[name] = next
	failures := 0
	for _, row := range rows {
		if failures == maxFailures || ctx.Err() != nil {
			c.next[name] = row.Key
			break
		}
		if time.Now().Before(decodeRetry(row.Value).due) {
			continue
		}
		fetched, ok := attempt(row)
		if failures++; ok {
			failures = 0
		}
		if fetched {
			_ = work.Sleep(ctx, fetchInterval)
		}
	}
	return nil
}

// retry is the start of a row's value.
type retry struct {
	failures uint64
	due      time.Time
}

func (r retry) postponed() retry {
	return retry{r.failures + 1, time.Now().Add(retryBackoff.Delay(int(r.failures)))}
}

func (r retry) encode() []byte {
	return binary.AppendVarint(binary.AppendUvarint(nil, r.failures), r.due.Unix())
}

// decodeRetry returns a retry that is due for an empty value.
func decodeRetry(value []byte) retry { return readRetry(&table.Decoder{Rest: value}) }

func readRetry(d *table.Decoder) retry { return retry{d.Uvarint(), time.Unix(d.Varint(), 0)} }
