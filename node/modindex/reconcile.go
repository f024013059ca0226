package modindex

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/indexorder"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// recountInterval limits how long a corrupt row can go unnoticed in an index with stored totals.
	recountInterval = 30 * 24 * time.Hour
	// A walk collects the oldest minWalkBatch missing zips, or one per objectsPerBatch if that is more.
	minWalkBatch, objectsPerBatch = 1 << 16, 24
)

// load reads the hourly sums from disk. The first load also hides the newest entries (those
// within startupHoldback of the latest) from readers for showAfter ticks, so that peers can first
// send any entries that this node missed.
func (x *index) load(ctx context.Context) error {
	x.writing <- struct{}{}
	defer func() { <-x.writing }()
	if err := x.save(); err != nil {
		return err
	}
	first := x.hours == nil
	totals, valid := indexorder.LoadTotals(x.tables)
	if !valid || !first && time.Since(totals.Counted).Abs() > recountInterval {
		var err error
		if totals, err = x.recount(ctx); err != nil {
			return err
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if first && totals.Latest > 0 {
		x.ages[0].add(totals.Latest - startupHoldback.Microseconds())
	}
	x.hours, x.latest = totals.Hours, max(x.latest, totals.Latest)
	return nil
}

// recount computes the totals from all entries, and makes the next reconciliation examine all zips.
func (x *index) recount(ctx context.Context) (indexorder.Totals, error) {
	totals := indexorder.Totals{Hours: indexorder.Hours{}, Counted: time.Now()}
	var pacer work.Pacer
	for from, more := int64(0), true; more; more = from != 0 {
		batch, next, err := x.disk.Firsts(from, pageSize)
		if err := cmp.Or(err, pacer.Pause(ctx)); err != nil {
			return totals, err
		}
		for _, f := range batch {
			totals.Latest = f.Time
			totals.Hours.Count(f, 1)
		}
		from = next
	}
	if x.changes().Reset() == nil {
		_ = indexorder.SaveTotals(x.tables, totals) // otherwise the next load counts again
	}
	return totals, nil
}

func (x *index) changes() changes.Reader { return changes.Reader{DB: x.tables, Name: "module-index"} }

// firstOf returns the index entry for e, and reports whether e is a module zip.
func firstOf(e store.Entry) (store.First, bool) {
	t, err := target.Parse(e.Name)
	return store.First{Version: t.Module().String(), Time: e.Stored.UnixMicro()}, err == nil && t.Kind == target.Zip
}

// reconcile indexes the stored zips that the index lacks. It examines only those that have changed,
// if they are known.
func (k *Keeper) reconcile(ctx context.Context) error {
	all := func() error { return k.addStored(ctx, []string{""}) }
	err := k.index.changes().CatchUp(ctx, func(names []string) error {
		return k.addStored(ctx, slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".zip") }))
	}, all)
	if errors.Is(err, store.ErrReadOnly) { // new versions are still sent to the other nodes
		return nil
	}
	return err
}

// addStored durably indexes the zips whose names have one of the prefixes, in the order in which
// they were stored.
func (k *Keeper) addStored(ctx context.Context, prefixes []string) error {
	limit := max(minWalkBatch, int(k.index.tables.Stats().Objects/objectsPerBatch))
	var pacer work.Pacer
	for after := (store.First{Time: math.MinInt64}); ; {
		missing, err := k.oldestMissing(ctx, &pacer, prefixes, after, limit)
		if err != nil {
			return err
		}
		for batch := range slices.Chunk(missing, pageSize) {
			if err := cmp.Or(k.index.add(batch), k.index.save(), pacer.Pause(ctx)); err != nil {
				return err
			}
		}
		if len(missing) < limit {
			return k.index.save()
		}
		after = missing[limit-1]
	}
}

func compareAge(a, b store.First) int {
	return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Version, b.Version))
}

// oldestMissing returns the first limit zips that follow after and need an entry, oldest first.
func (k *Keeper) oldestMissing(ctx context.Context, pacer *work.Pacer, prefixes []string, after store.First, limit int) (missing []store.First, err error) {
	var page []store.First
	before := int64(math.MaxInt64) // no later zip can be among the first
	trim := func() {
		slices.SortFunc(missing, compareAge)
		if len(missing) > limit {
			before = missing[limit].Time
			missing = slices.Delete(missing, limit, len(missing))
		}
	}
	flush := func() error {
		known, err := k.index.times(page)
		for i, t := range known {
			if !k.index.isCurrent(page[i].Version, t) {
				missing = append(missing, page[i])
			}
		}
		page = page[:0]
		if len(missing) > limit+limit/2 {
			trim()
		}
		return err
	}
	var failure error
	for _, prefix := range prefixes {
		err := k.cfg.Disk.Walk(ctx, prefix, func(e store.Entry) bool {
			if !strings.HasSuffix(e.Name, ".zip") {
				return true
			}
			if t := e.Stored.UnixMicro(); t >= after.Time && t <= before {
				if f, ok := firstOf(e); ok && compareAge(f, after) > 0 {
					page = append(page, f)
				}
			}
			failure = pacer.Pause(ctx)
			if len(page) == pageSize {
				failure = cmp.Or(failure, flush())
			}
			return failure == nil
		})
		if err := cmp.Or(err, failure); err != nil {
			return nil, err
		}
	}
	err = flush()
	trim()
	return missing, err
}
