package egress

import "time"

// timerSlack is how late a timer may fire on an idle machine.
const timerSlack = 2 * time.Millisecond

// lagMeter estimates the time for which this process could not run: because its CPUs were busy or
// throttled, or because it was suspended. That time says nothing about a route. The meter adds up how
// late the loop of Monitor.Run wakes. Monitor.mu guards it.
type lagMeter struct {
	total time.Duration
	due   time.Time // when the loop should wake; zero while it is awake
}

// sleep records that the loop will wake after delay at the latest.
func (l *lagMeter) sleep(delay time.Duration) { l.due = time.Now().Add(delay + timerSlack) }

// wake records that the loop is running again.
func (l *lagMeter) wake() { l.total, l.due = l.now().lag, time.Time{} }

// now returns the current instant. It includes the lag of a loop that is overdue, because other
// goroutines may run first after a pause.
func (l *lagMeter) now() instant {
	now := instant{time.Now(), l.total}
	if !l.due.IsZero() {
		now.lag += max(now.Sub(l.due), 0)
	}
	return now
}

// instant is a time together with the total lag until then.
type instant struct {
	time.Time

	lag time.Duration
}

// since returns how long upstream may have taken between start and i.
func (i instant) since(start instant) durationRange {
	elapsed := i.Sub(start.Time)
	return durationRange{low: elapsed - (i.lag - start.lag), high: elapsed}
}

// durationRange bounds a wait for upstream. The low bound excludes the lag of this process.
type durationRange struct{ low, high time.Duration }
