package sim

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// Invariants of plans with an archive; see the package comment.
const (
	invariantLoss     = "A1 loss"
	invariantContents = "A2 two contents"
	invariantAbsence  = "A3 false 404"
	invariantPurge    = "A4 purged bytes"
	invariantPublic   = "A5 public module"
)

const (
	// propagationDelay is how long a publish or purge may take to reach the gateways of a stable
	// cluster.
	propagationDelay = 3 * time.Second
	// abandonedUploadTime is how long a node may continue an upload after the client gave up.
	abandonedUploadTime = 2 * time.Minute
)

// violation is a breach of an invariant.
type violation struct{ invariant, text string }

// checker checks the history in a ledger against invariants A1 to A5.
type checker struct {
	*ledger

	journal *journal
	found   []violation
}

// checkLedger returns the invariant violations in a run's ledger. end is when the run ended; all
// faults must have been healed by then.
func checkLedger(l *ledger, j *journal, end time.Time) []violation {
	c := &checker{ledger: l, journal: j}
	l.record(func() {
		for _, d := range l.downloads {
			c.checkDownload(d)
		}
		for _, u := range l.uploads {
			c.checkUpload(u, end)
		}
		for _, r := range l.removals {
			c.checkRemoval(r, end)
		}
		c.checkContents()
	})
	slices.SortStableFunc(c.found, func(a, b violation) int { return cmp.Compare(a.invariant, b.invariant) })
	return c.found
}

func (c *checker) report(invariant, format string, args ...any) {
	c.found = append(c.found, violation{invariant, fmt.Sprintf(format, args...)})
}

func (c *checker) describe(d download) string {
	return fmt.Sprintf("%s to %s %s got %d for %s [%s]", c.journal.at(d.from), c.journal.at(d.to), d.gateway, d.status, d.target, d.detail)
}

func (c *checker) describeUpload(u *upload) string {
	return fmt.Sprintf("the %s of variant %d from %s to %s", u.command, u.variant, c.journal.at(u.from), c.journal.at(u.to))
}

// stable reports whether all members, except lost, drained or unstarted ones, could reach each
// other and upstream during p and the preceding purgePropagation, which lets purges spread.
func (c *checker) stable(p period) bool {
	return c.journal.always(p.from.Add(-purgePropagation), p.to, func(e epoch) bool {
		for a := range c.journal.w.machines {
			for b := range c.journal.w.machines {
				if e.expected(a) && e.expected(b) && (!e.fullyConnected(a, b) || !e.reachesUpstream[a]) {
					return false
				}
			}
		}
		return true
	})
}

// removalsOf returns the purges of t's version or, if t is mutable, of any version of its module.
func (c *checker) removalsOf(t target.Target) (all []*removal) {
	for _, r := range c.removals {
		if r.version.Path == t.Path && (r.version.Version == t.Version || !t.Kind.Immutable()) {
			all = append(all, r)
		}
	}
	return all
}

// mayBePurged reports whether a purge of the requested target may have been in effect at the
// gateway during download d.
func (c *checker) mayBePurged(d download) bool {
	return slices.ContainsFunc(c.removalsOf(d.target), func(r *removal) bool {
		return !r.purge.from.After(d.to) && !(r.lifted && r.lift.endedBefore(d.from.Add(-purgePropagation)) && c.stable(d.period))
	})
}

// inEffect reports whether upload u was acknowledged and cannot have been purged by the given time.
func (c *checker) inEffect(u *upload, at time.Time) bool {
	return u.acked && !slices.ContainsFunc(c.removalsOf(u.target), func(r *removal) bool {
		return !r.purge.from.After(at) && !(r.lifted && r.lift.endedBefore(u.from))
	})
}

// acknowledged returns the earliest acknowledged upload of d's target that ended before download d
// and is still in effect, or nil. If d requested a list, it considers every version of the module
// whose three files were all acknowledged.
func (c *checker) acknowledged(d download) *upload {
	for _, u := range c.uploads {
		listed := d.target.Kind == target.List && u.target.Path == d.target.Path && c.allFilesAcknowledged(u.target.Module(), d)
		if (u.target == d.target || listed) && u.endedBefore(d.from) && c.inEffect(u, d.to) {
			return u
		}
	}
	return nil
}

func (c *checker) checkDownload(d download) {
	switch {
	case d.status == http.StatusOK && d.target.Kind.Immutable():
		c.checkBytes(d)
	case d.status == http.StatusOK:
		c.checkList(d)
	case c.mayBePurged(d):
	case d.status == http.StatusNotFound || d.status == http.StatusGone:
		if why := c.checkAbsence(d); why != "" {
			c.report(invariantAbsence, "%s: %s", c.describe(d), why)
		}
		c.checkRetrievable(d)
	default:
		c.checkRetrievable(d)
		c.checkPublic(d)
	}
}

// healthy reports whether the cluster was stable and the archive had no faults, both during
// download d and for purgePropagation before it.
func (c *checker) healthy(d download) bool {
	return c.stable(d.period) && !c.archiveFaults.during(d.from.Add(-purgePropagation), d.to)
}

// checkRetrievable checks invariant A1 for a failed request: a healthy cluster must serve uploads
// that were acknowledged more than negativeTTL ago.
func (c *checker) checkRetrievable(d download) {
	if u := c.acknowledged(d); u != nil && u.endedBefore(d.from.Add(-negativeTTL)) && c.healthy(d) {
		c.report(invariantLoss, "%s: %s was acknowledged", c.describe(d), c.describeUpload(u))
	}
}

// checkList checks invariant A1 for a list response: in a healthy cluster, it must include the
// unpurged versions that were acknowledged more than negativeTTL ago.
func (c *checker) checkList(d download) {
	if d.target.Kind != target.List || !c.healthy(d) {
		return
	}
	for _, u := range c.uploads {
		if u.target.Path == d.target.Path && u.target.Kind == target.Zip && u.endedBefore(d.from.Add(-negativeTTL)) && c.inEffect(u, d.to) &&
			c.allFilesAcknowledged(u.target.Module(), d) && !slices.Contains(d.versions, u.target.Version) {
			c.report(invariantLoss, "%s: the list lacks %s, but %s was acknowledged", c.describe(d), u.target.Version, c.describeUpload(u))
		}
	}
}

func (c *checker) allFilesAcknowledged(m module.Version, d download) bool {
	for _, d.target = range filesOf(m) {
		if c.acknowledged(d) == nil || c.mayBePurged(d) {
			return false
		}
	}
	return true
}

// checkUpload checks that u's file, if it was acknowledged and not purged, is in the archive when
// the run ends (invariant A1). If u was refused as a conflict, it checks that the conflict was with
// content that had not been purged (invariant A4).
func (c *checker) checkUpload(u *upload, end time.Time) {
	if s, ok := c.archive.throughout(u.target, end, end); c.inEffect(u, end) && (!ok || u.exact && s.variant != u.variant) {
		c.report(invariantLoss, "the archive lacks %s, but %s was acknowledged", u.target, c.describeUpload(u))
	}
	if !u.conflict {
		return
	}
	for v := range variant(maxVariants) {
		if v != u.variant && !c.firstOffer(u.target, v).After(u.to) && c.purgeOf(u.target, v, u.period) == nil {
			return
		}
	}
	c.report(invariantPurge, "%s: %s was refused, but no other content exists that is not purged", u.target, c.describeUpload(u))
}

// offers returns the periods during which upstream, an upload or the initial archive supplied
// variant v of t.
func (c *checker) offers(t target.Target, v variant) (all periods) {
	for _, s := range c.upstream[t.String()] {
		if s.variant == v {
			all = append(all, s.period)
		}
	}
	for _, u := range c.uploads {
		switch {
		case u.target != t || u.variant != v:
		case u.acked || u.conflict:
			all = append(all, u.period)
		default:
			all = append(all, period{u.from, u.to.Add(abandonedUploadTime)})
		}
	}
	if s, seeded := c.archive.throughout(t, c.journal.w.start, c.journal.w.start); seeded && s.variant == v {
		all = append(all, period{s.from, s.from})
	}
	return all
}

// firstOffer returns when variant v of t first existed, or a time after the run if it never did.
func (c *checker) firstOffer(t target.Target, v variant) time.Time {
	first := c.journal.w.start.Add(24 * time.Hour)
	for _, p := range c.offers(t, v) {
		if p.from.Before(first) {
			first = p.from
		}
	}
	return first
}

// purgeOf returns a purge of t that completed before period p, provided that no source supplied
// variant v between that purge and the end of p. Otherwise it returns nil.
func (c *checker) purgeOf(t target.Target, v variant, p period) *removal {
	offers := c.offers(t, v)
	for _, r := range c.removalsOf(t) {
		if r.complete && r.purge.endedBefore(p.from) && !offers.during(r.purge.from, p.to) {
			return r
		}
	}
	return nil
}

// checkBytes checks that a served file is not corrupt (invariant A2) and, if the cluster was
// stable, was not purged (invariant A4).
func (c *checker) checkBytes(d download) {
	if d.variant == corrupt {
		c.report(invariantContents, "%s: no author produced these bytes", c.describe(d))
		return
	}
	if !c.stable(d.period) {
		return
	}
	if r := c.purgeOf(d.target, d.variant, period{d.from.Add(-propagationDelay), d.to}); r != nil {
		c.report(invariantPurge, "%s: variant %d was purged at %s", c.describe(d), d.variant, c.journal.at(r.purge.to))
		return
	}
	for _, r := range c.removalsOf(d.target) {
		if r.complete && !r.forgotten && r.purge.endedBefore(d.from.Add(-propagationDelay)) && (r.lift.from.IsZero() || r.lift.from.After(d.to)) {
			c.report(invariantPurge, "%s: the purge of %s is in force", c.describe(d), c.journal.at(r.purge.to))
		}
	}
}

// checkRemoval checks that a completed purge deleted the files from the archive (invariant A4).
// They may reappear only if a source supplied them again and the purge is no longer in effect,
// because it was lifted or because all nodes that recorded it lost their disks.
func (c *checker) checkRemoval(r *removal, end time.Time) {
	if !r.complete {
		return
	}
	for _, t := range filesOf(r.version) {
		if _, ok := c.archive.throughout(t, r.purge.from, r.purge.to); ok {
			c.report(invariantPurge, "the purge of %s reported success at %s, but the archive still had it", t, c.journal.at(r.purge.to))
		} else if s, ok := c.archive.throughout(t, end, end); ok && (r.lift.from.IsZero() && !r.forgotten || c.purgeOf(t, s.variant, period{end, end}) == r) {
			c.report(invariantPurge, "variant %d of %s was purged at %s and archived again at %s", s.variant, t, c.journal.at(r.purge.to), c.journal.at(s.from))
		}
	}
}

// checkAbsence returns the reason why d's 404 or 410 response is wrong (invariant A3), or "" if the
// response is justified.
func (c *checker) checkAbsence(d download) string {
	if u := c.acknowledged(d); u != nil && u.command == "publish" && u.endedBefore(d.from.Add(-propagationDelay)) && c.stable(period{u.from, d.to}) {
		return c.describeUpload(u) + " was acknowledged"
	}
	if !c.confirmed(c.upstreamMisses, d) {
		return "upstream did not confirm the absence"
	}
	if !c.confirmed(c.archiveMisses, d) && !c.absentInOutage(d) {
		return "the archive did not confirm the absence"
	}
	return ""
}

// confirmed reports whether m records that d's target was absent, recently enough that the "not
// found" could still be cached during d.
func (c *checker) confirmed(m misses, d download) bool {
	return slices.ContainsFunc(m[d.target.String()], func(at time.Time) bool { return !at.Before(d.from.Add(-negativeTTL)) && !at.After(d.to) })
}

// absentInOutage reports whether the archive lacked d's target at some point during a recent
// archive fault or the following gracePeriod. During a fault, nodes may rely on their own catalogs
// of the archive, so a 404 is then justified.
func (c *checker) absentInOutage(d download) bool {
	since := d.from.Add(-negativeTTL)
	return slices.ContainsFunc(c.archiveFaults, func(fault period) bool {
		from := slices.MaxFunc([]time.Time{since, fault.from}, time.Time.Compare)
		to := slices.MinFunc([]time.Time{d.to, cmp.Or(fault.to, d.to).Add(gracePeriod)}, time.Time.Compare)
		_, present := c.archive.throughout(d.target, from, to)
		return !from.After(to) && !present
	})
}

// checkPublic checks invariant A5 for a request that failed with a status other than 404 or 410:
// archive faults must not affect public modules.
func (c *checker) checkPublic(d download) {
	if isPrivate(d.target.Path) || !c.stable(d.period) || c.upstreamFaults.during(d.from.Add(-gracePeriod), d.to) {
		return
	}
	file := d.target
	if !file.Kind.Immutable() {
		file = filesOf(module.Version{Path: file.Path, Version: versionOf(0)})[0]
	}
	if _, ok := c.upstream.throughout(file, d.from, d.to); ok {
		c.report(invariantPublic, "%s: upstream has it", c.describe(d))
	} else if d.target.Path == probedPath {
		c.report(invariantPublic, "%s: go get needs a 404 for a path that no source has", c.describe(d))
	}
}

// sighting is an observation of a file's variant. It is unrelated to the sightings in age evidence.
type sighting struct {
	variant variant
	at      time.Time
	text    string
}

// checkContents checks invariant A2: a file's content does not change, except as mayDiffer allows.
func (c *checker) checkContents() {
	sightings := map[target.Target][]sighting{}
	var files []target.Target
	add := func(t target.Target, s sighting) {
		if sightings[t] == nil {
			files = append(files, t)
		}
		sightings[t] = append(sightings[t], s)
	}
	for _, u := range c.uploads {
		if u.exact {
			add(u.target, sighting{u.variant, u.to, c.describeUpload(u) + " was acknowledged"})
		}
	}
	for _, d := range c.downloads {
		if d.status == http.StatusOK && d.target.Kind.Immutable() && d.variant != corrupt {
			add(d.target, sighting{d.variant, d.to, fmt.Sprintf("%s with variant %d", c.describe(d), d.variant)})
		}
	}
	for _, t := range files {
		if s, seeded := c.archive.throughout(t, c.journal.w.start, c.journal.w.start); seeded {
			add(t, sighting{s.variant, s.from, fmt.Sprintf("the archive had variant %d from the start", s.variant)})
		}
		c.checkSightings(t, sightings[t])
	}
}

func (c *checker) checkSightings(t target.Target, all []sighting) {
	slices.SortStableFunc(all, func(a, b sighting) int { return a.at.Compare(b.at) })
	for i, late := range all {
		for _, early := range all[:i] {
			if early.variant != late.variant && !c.mayDiffer(t, early, late) {
				c.report(invariantContents, "%s: %s, and %s", t, early.text, late.text)
				return
			}
		}
	}
}

// mayDiffer reports whether two sightings of a file may have different content: either a purge may
// lie between them, or upstream's tag moved before the archive had the file. The latter is possible
// because downloads do not wait for archive writes.
func (c *checker) mayDiffer(t target.Target, early, late sighting) bool {
	older, newer := c.firstOffer(t, early.variant), c.firstOffer(t, late.variant)
	if newer.Before(older) {
		older, newer = newer, older
	}
	if slices.ContainsFunc(c.removalsOf(t), func(r *removal) bool {
		return r.purge.from.Before(late.at) && (!r.lifted || older.Before(r.lift.to))
	}) {
		return true
	}
	_, archived := c.archive.throughout(t, newer, newer)
	return len(c.upstream[t.String()]) > 0 && !archived
}
