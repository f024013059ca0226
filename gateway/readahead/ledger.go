package readahead

import (
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

const (
	unusedAfter    = 10 * time.Minute // in which a client may still want what was fetched ahead
	wasteAllowance = 4 << 20          // bytes an hour that may be fetched for nothing
	wasteDivisor   = 20               // one in so many of all bytes may be as well
	maxItems       = 1 << 16
)

// ledger counts what was fetched in the last hour, and what of it no client has wanted.
type ledger struct {
	metrics     *metrics
	minutes     [60]minute
	items       map[string]*item // that were fetched ahead and not asked for yet
	order       []*item          // the oldest first
	speculative int64            // bytes of risky items
}

// minute is what has happened in one.
type minute struct{ number, fetched, unused int64 }

type item struct {
	target target.Target
	class  class
	size   int64     // of a risky one that is being fetched, what it may have
	at     time.Time // when it came; zero while it is being fetched
	used   bool
}

// now returns the minute that now is in.
func (l *ledger) bucket(now time.Time) *minute {
	n := now.Unix() / 60
	m := &l.minutes[n%int64(len(l.minutes))]
	if m.number != n {
		*m = minute{number: n}
	}
	return m
}

// isOver reports whether too much was fetched for nothing.
func (l *ledger) overBudget(now time.Time) bool {
	fetched, unused := l.lastHour(now)
	return unused > fetched/wasteDivisor+wasteAllowance
}

// dares reports whether stake more bytes may be fetched that may be for nothing.
func (l *ledger) canAfford(now time.Time, size int64) bool {
	fetched, unused := l.lastHour(now)
	return unused+l.speculative+size <= fetched/wasteDivisor+wasteAllowance
}

// hour adds up the last one.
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

// fetch counts what was fetched as a client had asked for it.
func (l *ledger) addFetched(size int64) { l.bucket(time.Now()).fetched += max(0, size) }

// has reports whether an object was fetched ahead or is being fetched. What is sure to be wanted
// by now is no risk any more.
func (l *ledger) has(p prediction) bool {
	i := l.items[p.target.String()]
	if i != nil && p.class != speculativeZip {
		l.clearSpeculative(i)
	}
	return i != nil
}

// settle takes the risk off an item.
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

// end notes that t has come.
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
	l.bucket(time.Now()).fetched += obj.Size
	if i.class == speculativeZip {
		l.speculative += obj.Size - i.size
	}
	i.size, i.at = obj.Size, time.Now()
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

// use notes that a client asks for an object, and returns it if it was fetched ahead, or is
// being fetched, and no client has asked for it before.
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

// expire gives up hope for what came long ago.
func (l *ledger) expire(now time.Time) {
	for len(l.order) > 0 && (l.order[0].used || now.Sub(l.order[0].at) > unusedAfter || len(l.order) > maxItems) {
		i := l.order[0]
		l.order[0] = nil
		l.order = l.order[1:]
		if !i.used {
			l.metrics.count(i.target.Kind, "unused", i.size)
			l.bucket(now).unused += i.size
			l.forget(i)
		}
	}
}
