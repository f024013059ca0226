package completion

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

// This file stores the .mod and .info of a module's latest version, whose zip no client may have requested.

const (
	latestTable = "latest-versions"
	// privateTagDelay leaves time to move a mistaken tag, because storing its .mod file fixes its content.
	privateTagDelay = time.Hour
)

// pending is a row of latestTable: a version whose files have not been stored yet.
type pending struct {
	retry

	storeAt  time.Time // zero for a public version, which need not wait
	outdated time.Time // the provisional copy must not be older
	leads    bool      // this node fetches that copy at once; others leave it time until their next pass
}

func (p pending) isPrivate() bool { return !p.storeAt.IsZero() }

func (p pending) encode() []byte {
	return table.AppendBool(table.AppendTime(table.AppendTime(p.retry.encode(), p.storeAt), p.outdated), p.leads)
}

func decodePending(value []byte) (_ pending, ok bool) {
	d := table.Decoder{Rest: value}
	p := pending{readRetry(&d), d.Time(), d.Time(), d.Bool()}
	return p, !d.Bad
}

// AddLatest queues the latest version of a module of which another is stored. go install and go get read
// its .mod file for retractions and deprecations, even if they select the stored version.
func (c *Completer) AddLatest(m module.Version, private bool) {
	zip, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return
	}
	p := pending{leads: true}
	if private {
		p.storeAt = time.Now().Add(privateTagDelay)
	}
	work.TrySend(c.queue, queued{zip: zip, latest: &p, due: time.Now().Add(queueDelay)})
}

// completeLatest does what is due for the version of zip, and records the rest in latestTable. It merges p with the
// version's row. isLate makes it fetch a provisional copy that another node should have fetched. It reports false after a failure.
func (c *Completer) completeLatest(ctx context.Context, zip target.Target, p pending, isLate bool) bool {
	ctx, cancel := context.WithTimeout(ctx, moduleTimeout)
	defer cancel()
	name := zip.String()
	release, err := c.versionLock.Lock(ctx, name)
	if err != nil {
		return false
	}
	defer release()
	old, hasRow := c.loadPending(name)
	if hasRow {
		p.retry, p.storeAt, p.leads = old.retry, old.storeAt, p.leads || old.leads
		if old.outdated.After(p.outdated) {
			p.outdated = old.outdated
		}
	}
	done, ok := c.attemptLatest(ctx, zip, p, p.leads || isLate)
	switch {
	case ok:
		p.retry = retry{due: p.storeAt}
	case isLate:
		p.retry = p.postponed()
	default:
		p.retry = retry{}
	}
	if !done {
		c.apply(ctx, table.Put(latestTable, name, p.encode()))
	} else if hasRow {
		c.apply(ctx, table.Delete(latestTable, name))
	}
	return ok
}

// attemptLatest stores the files of a version or, until that is due, a provisional copy. done means that nothing is left to do.
func (c *Completer) attemptLatest(ctx context.Context, zip target.Target, p pending, mayFetchCopy bool) (done, ok bool) {
	if !c.cfg.MayFetch(zip, store.Proof{Verified: !p.isPrivate()}) {
		return true, true
	}
	mayMove := p.isPrivate() && (c.cfg.Modules == nil || !c.cfg.Modules.IsIndexed(ctx, zip.Module()))
	if mayMove && c.cfg.Modules != nil && c.cfg.Modules.HasMovableTags(zip) {
		if len(c.missingInRegion(ctx, zip)) == 0 {
			return true, true
		}
		// This also precedes the fetch below, which in an outage would store an outdated copy.
		if err := c.cfg.Modules.KeepProvisional(ctx, zip.Module(), p.outdated, mayFetchCopy); err != nil {
			c.cfg.Log.DebugContext(ctx, "cannot keep a provisional copy of a version", "key", zip.String(), "err", err)
			return isFinal(err), isFinal(err)
		}
	}
	if mayMove && time.Now().Unix() < p.storeAt.Unix() { // a retry has whole seconds
		return false, true
	}
	ok = c.fetch(ctx, c.missingSiblings(zip))
	return ok, ok
}

func (c *Completer) loadPending(name string) (pending, bool) {
	if c.cfg.Tables == nil {
		return pending{}, false
	}
	values, err := c.cfg.Tables.Get(latestTable, name)
	if err != nil {
		return pending{}, false
	}
	return decodePending(values[0])
}

func (c *Completer) apply(ctx context.Context, change table.Change) {
	if c.cfg.Tables != nil {
		c.logTableError(ctx, c.cfg.Tables.Apply(change))
	}
}

// parsePending returns the version and value of a row, or deletes the row if it is invalid.
func (c *Completer) parsePending(ctx context.Context, row table.Row) (target.Target, pending, bool) {
	zip, err := target.Parse(row.Key)
	p, ok := decodePending(row.Value)
	if ok = ok && err == nil; !ok {
		c.apply(ctx, table.Delete(latestTable, row.Key))
	}
	return zip, p, ok
}

// completeDueLatest is like completeDue for latestTable.
func (c *Completer) completeDueLatest(ctx context.Context) error {
	return c.eachDue(ctx, latestTable, func(row table.Row) (fetched, ok bool) {
		zip, p, valid := c.parsePending(ctx, row)
		return valid, !valid || c.completeLatest(ctx, zip, p, true)
	})
}

// renewProvisional fetches provisional copies again after their tags may have moved, until ctx ends.
func (c *Completer) renewProvisional(ctx context.Context) {
	// The node may have missed a refresh while it was down.
	for started := time.Now(); work.Sleep(ctx, queueDelay) == nil; started = (time.Time{}) {
		changed := c.cfg.Orders.Changed()
		c.logTableError(ctx, c.queueOutdated(ctx, started))
		work.Await(ctx, changed)
	}
}

// queueOutdated queues the private versions whose provisional copies may predate a refresh, or the given time.
func (c *Completer) queueOutdated(ctx context.Context, since time.Time) error {
	for from := ""; ctx.Err() == nil; {
		rows, next, err := c.cfg.Tables.Scan(latestTable, from, pageRows)
		for _, row := range rows {
			zip, p, valid := c.parsePending(ctx, row)
			outdated := slices.MaxFunc([]time.Time{since, c.cfg.Orders.Latest(zip.Path).Given}, time.Time.Compare)
			if valid && p.isPrivate() && outdated.After(p.outdated) {
				p.outdated = outdated
				work.Send(ctx, c.queue, queued{zip: zip, latest: &p})
			}
		}
		if from = next; from == "" || err != nil {
			return err
		}
	}
	return nil
}
