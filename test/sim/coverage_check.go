package sim

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// followTime is how long a connected gateway may take to learn of a change on the nodes. It polls
	// their database every 15 s, with jitter.
	followTime = 20 * time.Second
	// minCompleteAnswers is the number of complete answers with entries that a plan must produce
	// before its faults are healed.
	minCompleteAnswers = 3
)

// check returns the violations of the invariants C1 to C5 in a finished run. Times in their texts
// count from start.
func (m *coverageModel) check(start time.Time) (found []violation) {
	useful := 0
	for _, a := range m.answers {
		found = append(found, m.checkAnswer(a, start)...)
		if a.complete() && !a.settled && len(a.facts) > 0 {
			useful++
		}
	}
	for _, z := range m.zips {
		if r := m.knownMalware(z); r != nil && z.status == http.StatusOK {
			found = append(found, violation{"C3", fmt.Sprintf("%s served %s at %v despite %s", z.gateway, z.version, z.from.Sub(start), r.id)})
		}
	}
	if useful < minCompleteAnswers {
		found = append(found, violation{"C5", fmt.Sprintf("only %d of %d answers were complete and had entries", useful, len(m.answers))})
	}
	return found
}

func (m *coverageModel) checkAnswer(a *answer, start time.Time) (found []violation) {
	violate := func(invariant, format string, args ...any) {
		found = append(found, violation{invariant, fmt.Sprintf("%s at %s, %v: ", a.kind, a.member, a.from.Sub(start)) + fmt.Sprintf(format, args...)})
	}
	if a.complete() {
		missing := slices.DeleteFunc(m.required(a), func(f fact) bool { return slices.Contains(a.facts, f) })
		if len(missing) > 0 {
			violate("C1", "not marked partial, but omits that %s (1 of %d)", missing[0], len(missing))
		}
	}
	for _, f := range a.facts {
		if !slices.Contains(a.versions, f.version) || !m.possible(a, f) {
			violate("C2", "wrongly says that %s", f)
		}
	}
	switch {
	case !a.settled:
	case a.err != nil:
		violate("C4", "fails after healing: %v", a.err)
	case a.partial && (len(a.gaps) == 0 || slices.ContainsFunc(a.gaps, m.outlivesItsCause)):
		violate("C4", "is partial after healing: %v", a.gaps)
	}
	return found
}

// outlivesItsCause reports whether a healed cluster has no reason for a gap.
func (m *coverageModel) outlivesItsCause(g *ringmodv1.Gap) bool {
	return g.GetReason() != ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS || !slices.ContainsFunc(m.losses, func(l diskLoss) bool { return !l.redundant })
}

// required returns the facts that an answer must have unless it is marked partial.
func (m *coverageModel) required(a *answer) (facts []fact) {
	for _, v := range a.versions {
		var readers []fact
		for _, z := range m.zips {
			if z.version == v && m.mustKnowDownload(a, z) {
				readers = append(readers, fact{v, factReader, z.reader})
			}
		}
		records := slices.DeleteFunc(slices.Clone(m.advisories), func(r *advisory) bool { return !r.affects(v) || !m.mustKnowRecord(a, r) })
		switch a.kind {
		case vulnsInUse, vulnsGiven:
			for _, r := range records {
				if a.kind == vulnsGiven || len(readers) > 0 {
					facts = append(facts, fact{v, factFinding, r.id})
				}
			}
			if a.has(v, factFinding) {
				facts = append(facts, readers...)
			}
		case usesQuery:
			facts = append(facts, readers...)
			for _, d := range m.dependents {
				if d.requires == v && m.mustKnowDependent(a, d) {
					facts = append(facts, fact{v, factDependent, d.version.String()})
				}
			}
		case listInUse:
			if len(readers) > 0 && (a.has(v, factInUse) || !m.mayBePurged(a, v)) {
				facts = append(append(facts, fact{v, factInUse, ""}), readers...)
			}
		case rulesCheck:
			if slices.ContainsFunc(records, (*advisory).denies) {
				facts = append(facts, fact{v, factDenied, ""})
			}
		}
	}
	return facts
}

func (m *coverageModel) mustKnowDownload(a *answer, z *zipRequest) bool {
	if z.status != http.StatusOK || z.delivered.IsZero() || z.delivered.After(a.from) {
		return false
	}
	// After a total loss, a gateway takes a download for a repeat until it notices the new disk.
	return !slices.ContainsFunc(m.losses, func(l diskLoss) bool {
		return l.total && l.at.Before(a.to) && !m.calmFor(followTime, l.at, z.from)
	})
}

func (m *coverageModel) mustKnowRecord(a *answer, r *advisory) bool {
	configured, ok := m.feeds[r.feed]
	switch {
	case !ok || !configured.Before(a.from):
		return false
	case a.settled:
		return true
	case a.kind == rulesCheck && !m.hasFollowed(a.booted, configured, a.from):
		return false
	case r.published.Before(configured):
		return true
	case r.feed != mainFeed && slices.ContainsFunc(m.snapshots, func(t time.Time) bool { return a.checked.Sub(t).Abs() < time.Millisecond }):
		return false // the time of an imported snapshot says nothing about this cluster's directories
	}
	return !r.published.After(a.checked)
}

func (m *coverageModel) mustKnowDependent(a *answer, d *dependent) bool {
	return d.endedBefore(a.from) && !slices.ContainsFunc(m.losses, func(l diskLoss) bool { return l.at.After(d.from) && l.at.Before(a.to) })
}

// hasFollowed reports whether, at the time now, a gateway must know of a change on the nodes.
func (m *coverageModel) hasFollowed(booted, changed, now time.Time) bool {
	return !booted.Before(changed) || m.calmFor(followTime, changed, now)
}

func (m *coverageModel) mayBePurged(a *answer, v module.Version) bool {
	p := m.purges[v]
	return p != nil && p.from.Before(a.to) && (p.to.IsZero() || !a.settled && !m.calmFor(purgePropagation, p.to, a.from))
}

// possible reports whether a fact may have been true by the end of a query.
func (m *coverageModel) possible(a *answer, f fact) bool {
	downloaded := func(anyReader bool) bool {
		return slices.ContainsFunc(m.zips, func(z *zipRequest) bool {
			return z.version == f.version && z.from.Before(a.to) && (z.status == http.StatusOK || z.status == 0) && (anyReader || z.reader == f.name)
		})
	}
	affected := func(match func(*advisory) bool) bool {
		return slices.ContainsFunc(m.advisories, func(r *advisory) bool { return match(r) && r.mayAffect(f.version) && !r.published.After(a.to) })
	}
	switch f.kind {
	case factReader:
		return downloaded(false)
	case factInUse:
		return downloaded(true)
	case factFinding:
		return affected(func(r *advisory) bool { return r.id == f.name }) && (a.kind != vulnsInUse || downloaded(true))
	case factDenied:
		return affected((*advisory).denies)
	default:
		return slices.ContainsFunc(m.dependents, func(d *dependent) bool {
			return d.requires == f.version && d.version.String() == f.name && d.from.Before(a.to)
		})
	}
}

// knownMalware returns a malware record for which the gateway must refuse a request, or nil.
func (m *coverageModel) knownMalware(z *zipRequest) *advisory {
	for _, r := range m.advisories {
		if r.malware && r.affects(z.version) && slices.ContainsFunc(r.stored, func(p period) bool {
			return p.covers(z.from, z.to) && m.hasFollowed(z.booted, p.from, z.from)
		}) {
			return r
		}
	}
	return nil
}
