// Package health derives a cluster's health (ok, degraded or failing) from its members' reports.
//
// Each problem is reported as a reason, with its effect on developers and the fix. A reason is
// omitted while one of its known causes is as severe. 'ringmod status', the gateway's web page
// and the ringmod_health metric all use this package.
//
// The health codes and their thresholds are here. So are the rules for whether the next step of a key
// rotation is safe, whether a node that is down can be removed without loss ([MayForget]), and how long an
// unresponsive gateway is remembered.
//
// A cluster with neither an upstream nor a writable archive removes a node automatically only if every object is assigned
// to a running replica and the region's other nodes have caught up. For that, each must have compared and copied its
// objects while the whole region was up, since the last restart, outage or change of placement, and use less than 85% of
// its --disk-limit.
package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Judge returns the health of a cluster with full detail, for operators. A reason with the verdict ok
// describes a problem that has just ended, or has just begun and needs attention only if it lasts.
func Judge(r *ringmodv1.StatusResponse, now time.Time) *ringmodv1.Health {
	return judge(r, now, operators)
}

// JudgeRestricted is like Judge, but for an administrator with limited module access. It names
// members, but omits error messages, archive files, credential entries and code hosts, which can
// reveal module paths.
func JudgeRestricted(r *ringmodv1.StatusResponse, now time.Time) *ringmodv1.Health {
	return judge(r, now, restricted)
}

// JudgePublic is like Judge, but for unauthenticated readers. It omits member names, addresses,
// file names and error messages, and drops each reason whose verdict is ok.
func JudgePublic(r *ringmodv1.StatusResponse, now time.Time) *ringmodv1.Health {
	return judge(r, now, everyone)
}

type audience int

const (
	operators audience = iota
	restricted
	everyone
)

func judge(r *ringmodv1.StatusResponse, now time.Time, aud audience) *ringmodv1.Health {
	public := aud == everyone
	c, worst := newCluster(r, now), make(map[string]ringmodv1.HealthVerdict)
	h := &ringmodv1.Health{Verdict: ok}
	type problem struct {
		kind    reason
		finding finding
	}
	var shown []problem
	for _, kind := range reasons() {
		for _, f := range kind.find(c) {
			verdict := cmp.Or(f.verdict, kind.verdict)
			if slices.ContainsFunc(kind.causes, func(code string) bool { return worst[code] >= max(verdict, degraded) }) {
				continue
			}
			worst[kind.code] = max(worst[kind.code], verdict)
			h.Verdict = max(h.Verdict, verdict)
			if aud == restricted {
				f = f.withoutModules()
			}
			if !public || verdict != ok {
				shown = append(shown, problem{kind, f})
			}
		}
	}
	for _, p := range shown {
		h.Reasons = append(h.Reasons, p.kind.render(p.finding, public, h.GetVerdict()))
	}
	if !public && h.GetVerdict() == ok {
		h.Advice = slices.Concat(securityAdvice(c), regionLossAdvice(c), backlogAdvice(c))
	}
	slices.SortStableFunc(h.Reasons, func(a, b *ringmodv1.HealthReason) int { return cmp.Compare(b.GetVerdict(), a.GetVerdict()) })
	return h
}

// Codes returns the codes of all reasons, in the order in which they are checked.
func Codes() []string {
	return sliceutil.Map(reasons(), func(kind reason) string { return kind.code })
}
