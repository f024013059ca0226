package sim

import (
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// period is a span of time. Its end is the zero time while it is ongoing.
type period struct{ from, to time.Time }

func (p period) overlaps(from, to time.Time) bool {
	return !p.from.After(to) && (p.to.IsZero() || p.to.After(from))
}

func (p period) covers(from, to time.Time) bool {
	return !p.from.After(from) && (p.to.IsZero() || p.to.After(to))
}

// endedBefore reports whether p ended at or before t.
func (p period) endedBefore(t time.Time) bool { return !p.to.IsZero() && !p.to.After(t) }

// periods are the times during which a condition held.
type periods []period

func (p *periods) set(holds bool) {
	open := len(*p) > 0 && (*p)[len(*p)-1].to.IsZero()
	switch {
	case holds && !open:
		*p = append(*p, period{from: time.Now()})
	case !holds && open:
		(*p)[len(*p)-1].to = time.Now()
	}
}

func (p *periods) during(from, to time.Time) bool {
	return slices.ContainsFunc(*p, func(other period) bool { return other.overlaps(from, to) })
}

// contentPeriod is a period during which a source had one variant of a file.
type contentPeriod struct {
	period

	variant variant
}

// contents is the history of a source (upstream or the archive), by file name.
type contents map[string][]contentPeriod

func (c contents) add(t target.Target, v variant) {
	c.remove(t)
	c[t.String()] = append(c[t.String()], contentPeriod{period{from: time.Now()}, v})
}

func (c contents) remove(t target.Target) {
	if all := c[t.String()]; len(all) > 0 && all[len(all)-1].to.IsZero() {
		all[len(all)-1].to = time.Now()
	}
}

// throughout returns the contentPeriod of t that covers all times between from and to, if any.
func (c contents) throughout(t target.Target, from, to time.Time) (contentPeriod, bool) {
	for _, s := range c[t.String()] {
		if s.covers(from, to) {
			return s, true
		}
	}
	return contentPeriod{}, false
}

// download is one client request and its response.
type download struct {
	period

	gateway  string
	target   target.Target
	status   int      // 0 if no complete response arrived
	variant  variant  // set for a file with status 200
	versions []string // set for a list with status 200
	detail   string   // Cache-Status and error text
}

// upload records an attempt to publish or import one file.
type upload struct {
	period

	command  string // "publish" or "import"
	target   target.Target
	variant  variant
	acked    bool // reported as successful
	exact    bool // the upload succeeded, and the response confirms that the stored file is this variant
	conflict bool // refused because the version has other content
}

// removal records the purge of one version and any attempt to lift that purge.
type removal struct {
	version     module.Version
	purge, lift period // start and end of each call; lift.from is zero if no lift was attempted
	complete    bool   // all nodes and the archive confirmed the purge
	lifted      bool   // the lift succeeded
	forgotten   bool   // all nodes that recorded the purge may have lost their disks
}

// ledger is the history of a run with an archive. It records the contents of upstream and the
// archive, and the responses that clients and operators received.
type ledger struct {
	mu sync.Mutex // guards all fields

	upstream, archive             contents
	upstreamFaults, archiveFaults periods
	upstreamMisses, archiveMisses misses

	downloads []download
	uploads   []*upload
	removals  []*removal
}

// misses are the times at which a source correctly reported a file as absent, by file name.
type misses map[string][]time.Time

func newLedger() *ledger {
	return &ledger{upstream: contents{}, archive: contents{}, upstreamMisses: misses{}, archiveMisses: misses{}}
}

// record runs f under the lock.
func (l *ledger) record(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *ledger) recordMiss(m misses, name string) {
	l.record(func() { m[name] = append(m[name], time.Now()) })
}

// recordArchiveWrite records a write to the archive, or a delete if data is empty.
func (l *ledger) recordArchiveWrite(name string, data []byte) {
	t, err := target.Parse(name)
	if err != nil || t.Kind.Sumdb() {
		return
	}
	l.record(func() {
		switch _, present := l.archive.throughout(t, time.Now(), time.Now()); {
		case len(data) == 0:
			l.archive.remove(t)
		case t.Kind.Immutable():
			l.archive.add(t, variantOf(t, data))
		case !present: // only the existence of a list or @latest matters
			l.archive.add(t, 0)
		}
	})
}

// tag records that upstream now serves variant v of version m.
func (l *ledger) tag(m module.Version, v variant) {
	l.record(func() {
		for _, t := range filesOf(m) {
			l.upstream.add(t, v.forFile(t))
		}
	})
}

// untag records that upstream no longer serves version m.
func (l *ledger) untag(m module.Version) {
	l.record(func() {
		for _, t := range filesOf(m) {
			l.upstream.remove(t)
		}
	})
}

// beginUpload records the start of an upload of a version, and returns the records of its files.
func (l *ledger) beginUpload(command string, m module.Version, v variant) (files []*upload) {
	for _, t := range filesOf(m) {
		files = append(files, &upload{period: period{from: time.Now()}, command: command, target: t, variant: v.forFile(t)})
	}
	l.record(func() { l.uploads = append(l.uploads, files...) })
	return files
}
