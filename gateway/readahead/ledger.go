package readahead

import (
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

const (
	unusedAfter    = 10 * time.Minute // a prefetched object that is not requested within this time is wasted
	wasteAllowance = 4 << 20          // bytes per hour that may always be wasted
	wasteDivisor   = 20               // 1/20 of all that was fetched may also be wasted
	maxItems       = 1 << 16
)

// budget is the waste that a ledger tolerates in an hour: allowance, plus 1/wasteDivisor of all that was fetched.
type budget struct {
	allowance   int64
	unusedAfter time.Duration
	perRequest  bool // the unit is a request instead of a byte
}

var (
	fileBudget = budget{allowance: wasteAllowance, unusedAfter: unusedAfter}
	// Lists are tiny, so their budget counts requests to upstream. The allowance covers the predictions from one
	// wrongly matched trace. A list is wasted within seconds, because nodes then discard it.
	listBudget = budget{allowance: maxLookahead, unusedAfter: 5 * time.Second, perRequest: true}
)

// cost returns an object's size in the unit of the budget.
func (b budget) cost(bytes int64) int64 {
	if b.perRequest {
		return 1
	}
	return max(0, bytes)
}

// ledger limits wasted prefetches by counting what was fetched and what was unused in the last hour.
type ledger struct {
	budget

	metrics     *metrics
	minutes     [60]minute
	items       map[string]*item // running prefetches, and completed ones that no client has requested yet
	order       []*item          // completed prefetches, oldest first
	speculative int64            // total size of the items of class speculativeZip
}

// minute holds the counts of one minute, numbered from the Unix epoch.
type minute struct{ number, fetched, unused int64 }

type item struct {
	target target.Target
	class  class
	size   int64     // in bytes; only an estimate while a speculative prefetch is running
	at     time.Time // completion time; zero while the prefetch is running
	used   bool
}

func (l *ledger) bucket(now time.Time) *minute {
	n := now.Unix() / 60
	m := &l.minutes[n%int64(len(l.minutes))]
	if m.number != n {
		*m = minute{number: n}
	}
	return m
}

func (l *ledger) overBudget(now time.Time) bool {
	fetched, unused := l.lastHour(now)
	return unused > fetched/wasteDivisor+l.allowance
}

// canAfford reports whether the waste limit would still hold if all speculative zips, and a further
// prefetch of the given size in bytes, went unused.
func (l *ledger) canAfford(now time.Time, size int64) bool {
	fetched, unused := l.lastHour(now)
	return unused+l.speculative+size <= fetched/wasteDivisor+l.allowance
}

func (l *ledger) lastHour(now time.Time) (fetched, unused int64) {
	oldest := now.Unix()/60 - int64(len(l.minutes))
	for _, m := range l.minutes {
		if m.number > oldest {
			fetched += m.fetched
			unused += m.unused
		}
	}
	return fetched, unused
}

// addFetched counts a fetched object of the given size in bytes.
func (l *ledger) addFetched(size int64) { l.bucket(time.Now()).fetched += l.cost(size) }

// has reports whether p's object is being prefetched, or was prefetched and is still unused. If p
// is not speculative, the existing item stops counting as speculative.
func (l *ledger) has(p prediction) bool {
	i := l.items[p.target.String()]
	if i != nil && p.class != speculativeZip {
		l.clearSpeculative(i)
	}
	return i != nil
}

func (l *ledger) clearSpeculative(i *item) {
	if i.class == speculativeZip {
		l.speculative -= i.size
		i.class = likelyZip
	}
}

func (l *ledger) begin(p prediction) {
	if l.items == nil {
		l.items = make(map[string]*item)
	}
	l.items[p.target.String()] = &item{target: p.target, class: p.class, size: p.estimate}
	l.speculative += p.estimate
}

// end records a completed prefetch.
func (l *ledger) end(t target.Target, obj Object) {
	i := l.items[t.String()]
	switch {
	case i == nil:
		return
	case !obj.Fetched:
		l.metrics.count(t.Kind, "held", 0)
		l.forget(i)
		return
	}
	l.metrics.count(t.Kind, "fetched", obj.Size)
	l.addFetched(obj.Size)
	if i.class == speculativeZip {
		l.speculative += obj.Size - i.size
	}
	i.size = obj.Size
	i.at = time.Now()
	if i.used {
		l.metrics.count(t.Kind, "used", i.size)
		l.forget(i)
		return
	}
	l.order = append(l.order, i)
}

func (l *ledger) fail(t target.Target, err error) {
	l.metrics.countError(t.Kind, err)
	if i := l.items[t.String()]; i != nil {
		l.forget(i)
	}
}

func (l *ledger) forget(i *item) {
	l.clearSpeculative(i)
	delete(l.items, i.target.String())
}

// use marks a prefetched object as requested. It returns the item only on the first request.
func (l *ledger) use(name string) *item {
	i := l.items[name]
	if i == nil || i.used {
		return nil
	}
	i.used = true
	if !i.at.IsZero() {
		l.metrics.count(i.target.Kind, "used", i.size)
		l.forget(i)
	}
	return i
}

// expire counts the oldest items as wasted once unusedAfter has passed or maxItems is exceeded.
func (l *ledger) expire(now time.Time) {
	for len(l.order) > 0 {
		i := l.order[0]
		expired := now.Sub(i.at) > l.unusedAfter || len(l.order) > maxItems
		if !i.used && !expired {
			return
		}
		l.order[0] = nil
		l.order = l.order[1:]
		if !i.used {
			l.metrics.count(i.target.Kind, "unused", i.size)
			l.bucket(now).unused += l.cost(i.size)
			l.forget(i)
		}
	}
}
