package health

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/plain"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// A certificate ends soon, for it takes people some time to write another; those that
	// live for a short time are written by a program.
	endsSoon = 30 * 24 * time.Hour // and the last tenth of its life
	endsNow  = 3 * 24 * time.Hour  // and the last thirtieth
	usedNow  = 24 * time.Hour      // what is evicted should have been out of use for longer
	clockOff = 30 * time.Second    // between members, which answer within 2 seconds; NTP keeps to milliseconds

	leastRoom = 2 << 30 // bytes for a cache that is of use
)

func diskReadOnly(c *cluster) (found []finding) {
	var unsaid []*ringmodv1.MemberStatus
	for _, m := range c.members(isNode, isReadOnly) {
		what, do := m.GetReport().GetDiskProblem(), m.GetReport().GetDiskFix()
		if what == "" { // older nodes send both in one field
			what, do, _ = strings.Cut(m.GetReport().GetDiskTrouble(), ": ")
		}
		if what == "" {
			unsaid = append(unsaid, m)
			continue
		}
		found = append(found, finding{who: c.group(m.GetMember().GetId()), words: words{"error": what, "do": do}, cure: "[{Do}.]"})
	}
	return append(found, c.one(unsaid, words{})...)
}

// isSqueezed tells of a node that has to do with less than half of what it may take, and
// needs more: a disk that others share is no trouble by itself.
func isSqueezed(m *ringmodv1.MemberStatus) bool {
	r := m.GetReport()
	limit, may := r.GetDiskLimit(), r.GetDiskConfigured()
	return r.GetDiskTrouble() != "" || limit < may/2 && (limit < may/10 || limit < leastRoom || r.GetDiskUsed() > limit/4*3)
}

func cacheSqueezed(c *cluster) []finding {
	all := c.members(isSqueezed, not(isReadOnly))
	if len(all) == 0 {
		return nil
	}
	worst := slices.MinFunc(all, func(a, b *ringmodv1.MemberStatus) int {
		return cmp.Compare(a.GetReport().GetDiskLimit(), b.GetReport().GetDiskLimit())
	})
	room := plain.Size(worst.GetReport().GetDiskLimit())
	if may := worst.GetReport().GetDiskConfigured(); may > 0 {
		room += " of the configured " + plain.Size(may)
	}
	return c.one(all, words{"room": room})
}

func evictingEarly(c *cluster) []finding {
	unused := func(m *ringmodv1.MemberStatus) time.Duration { return m.GetReport().GetEvictedUnused().AsDuration() }
	all := c.members(not(isSqueezed), not(isReadOnly), func(m *ringmodv1.MemberStatus) bool {
		return m.GetReport().GetEvictedUnused() != nil && unused(m) <= usedNow
	})
	if len(all) == 0 {
		return nil
	}
	return c.one(all, words{
		"age":     span(unused(slices.MinFunc(all, func(a, b *ringmodv1.MemberStatus) int { return cmp.Compare(unused(a), unused(b)) }))),
		"weights": c.weightAdvice(all),
	})
}

func certificateEnded(c *cluster) []finding { return c.certificates(holder.endsNow) }

func certificateEnding(c *cluster) []finding { return c.certificates(holder.endsSoon) }

// holder is a member with a certificate.
type holder struct {
	*ringmodv1.CertificateStatus

	id string
}

// life is how long a certificate counts in all, very long where that is not told.
func (h holder) life() time.Duration {
	if h.GetNotBefore() == nil {
		return math.MaxInt64
	}
	return h.GetNotAfter().AsTime().Sub(h.GetNotBefore().AsTime())
}

func (h holder) endsNow(left time.Duration) bool { return left <= min(endsNow, h.life()/30) }

func (h holder) endsSoon(left time.Duration) bool {
	return !h.endsNow(left) && left <= min(endsSoon, h.life()/10)
}

// certificates returns one finding about those that end as is asked for.
func (c *cluster) certificates(end func(h holder, left time.Duration) bool) []finding {
	var ending []holder
	for _, h := range c.holders() {
		if end(h, h.GetNotAfter().AsTime().Sub(c.now)) {
			ending = append(ending, h)
		}
	}
	if len(ending) == 0 {
		return nil
	}
	slices.SortStableFunc(ending, func(a, b holder) int { return a.GetNotAfter().AsTime().Compare(b.GetNotAfter().AsTime()) })
	var who, files, issuers, refused []string
	for _, h := range ending {
		by, then := "`ringmod certs --renew`", "members reject each other's connections"
		if h.GetUse() == "https" {
			by, then = "your CA", "the go command rejects the gateway"
		}
		who, files, issuers, refused = append(who, h.id), append(files, h.GetFile()), append(issuers, by), append(refused, then)
	}
	for i := range files {
		if len(unique(who)) > 1 {
			files[i] += " of " + who[i]
		}
	}
	first := ending[0].GetNotAfter().AsTime()
	w := words{"s": "", "files": plain.List(files), "issuer": plain.List(unique(issuers)), "refused": plain.List(unique(refused))}
	return []finding{{who: c.group(unique(who)...), words: certain(w, len(ending), first.Before(c.now), span(first.Sub(c.now).Abs()))}}
}

// certain says when certificates end, or have.
func certain(w words, n int, over bool, when string) words {
	switch {
	case over && n == 1:
		w["end"] = "expired " + when + " ago"
	case over:
		w["s"], w["end"] = "s", "expire or have expired, the first "+when+" ago"
	case n == 1:
		w["end"] = "expires in " + when
	default:
		w["s"], w["end"] = "s", "expire, the first in "+when
	}
	return w
}

// holders returns all certificates. Of the authorities in one file the last to end counts: the
// others are there until all members have certificates of that one.
func (c *cluster) holders() []holder {
	var all []holder
	add := func(id string, told []*ringmodv1.CertificateStatus) {
		for _, t := range told {
			i := slices.IndexFunc(all, func(h holder) bool {
				return t.GetUse() == "authority" && h.id == id && h.GetUse() == t.GetUse() && h.GetFile() == t.GetFile()
			})
			switch {
			case i < 0:
				all = append(all, holder{t, id})
			case t.GetNotAfter().AsTime().After(all[i].GetNotAfter().AsTime()):
				all[i].CertificateStatus = t
			}
		}
	}
	for _, m := range c.in {
		add(m.GetMember().GetId(), m.GetReport().GetCertificates())
	}
	for _, g := range c.reports {
		add(g.GetId(), g.GetCertificates())
	}
	return all
}

func unique(texts []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(texts)))
}

// clock is that of a member.
type clock struct {
	id        string
	off, trip time.Duration // from the time of the judgement; of the message that told it
}

func (c *cluster) clocks() (all []clock) {
	for _, m := range c.in {
		if told := m.GetReport().GetClock(); told != nil {
			all = append(all, clock{m.GetMember().GetId(), told.AsTime().Sub(c.now), m.GetRtt().AsDuration()})
		}
	}
	for _, g := range c.reports {
		if told := g.GetClock(); told != nil && !slices.ContainsFunc(all, func(k clock) bool { return k.id == g.GetId() }) {
			all = append(all, clock{id: g.GetId(), off: told.AsTime().Add(g.GetAge().AsDuration()).Sub(c.now)})
		}
	}
	return all
}

// clockDiffers compares the clocks with the one in the middle.
func clockDiffers(c *cluster) (found []finding) {
	all := c.clocks()
	if len(all) < 2 {
		return nil
	}
	byTime := slices.SortedFunc(slices.Values(all), func(a, b clock) int { return cmp.Compare(a.off, b.off) })
	middle := byTime[(len(all)-1)/2]
	for _, k := range all {
		by, direction := k.off-middle.off, " ahead of"
		if by < 0 {
			direction = " behind"
		}
		if by.Abs() > clockOff+k.trip {
			w := words{"difference": span(by.Abs()) + direction, "others": "the others"}
			if len(all) == 2 {
				w["others"] = c.group(middle.id)
			}
			found = append(found, finding{who: c.group(k.id), words: w})
		}
	}
	return found
}
