// Package health derives a cluster's health (ok, degraded or failing) from its members' reports.
//
// Each reason states the problem, its effect on developers and the fix. 'ringmod status', the
// gateway's page and the ringmod_health metric all use this package. A problem that is a
// consequence of another reported problem is omitted.
package health

import (
	"cmp"
	"slices"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Judge returns what is wrong with a cluster, in words for its operators. What r does not
// have, as older members do not tell it, gives no reason. One that is ok has just begun, and needs
// attention if it lasts, or has just ended.
func Judge(r *ringmodv1.StatusResponse, now time.Time) *ringmodv1.Health {
	return judge(r, now, operators)
}

// JudgeRestricted is Judge for an administrator who may not see every module. It names members,
// but omits error messages, archive files and code hosts, which can reveal module paths.
func JudgeRestricted(r *ringmodv1.StatusResponse, now time.Time) *ringmodv1.Health {
	return judge(r, now, restricted)
}

// JudgeForAll returns the same in words that strangers may read: without the names of members,
// addresses, files, and what others have said, and without what is ok.
func JudgePublic(r *ringmodv1.StatusResponse, now time.Time) *ringmodv1.Health {
	return judge(r, now, everyone)
}

// audience selects how much detail the reasons contain.
type audience int

const (
	operators audience = iota
	restricted
	everyone
)

func judge(r *ringmodv1.StatusResponse, now time.Time, aud audience) *ringmodv1.Health {
	public := aud == everyone
	c, found := newCluster(r, now), make(map[string][]finding)
	h := &ringmodv1.Health{Verdict: ok}
	for _, kind := range reasons() {
		if slices.ContainsFunc(kind.causes, func(code string) bool { return slices.ContainsFunc(found[code], finding.needsAttention) }) {
			continue
		}
		found[kind.code] = kind.find(c)
		for _, f := range found[kind.code] {
			if aud == restricted {
				f = f.withoutModules()
			}
			r := kind.render(f, public)
			if public && r.GetVerdict() == ok {
				continue
			}
			h.Reasons = append(h.Reasons, r)
			h.Verdict = max(h.Verdict, r.GetVerdict())
		}
	}
	slices.SortStableFunc(h.Reasons, func(a, b *ringmodv1.HealthReason) int { return cmp.Compare(b.GetVerdict(), a.GetVerdict()) })
	return h
}

// Codes returns the codes of all reasons, in the order in which they are looked for.
func Codes() []string {
	var all []string
	for _, kind := range reasons() {
		all = append(all, kind.code)
	}
	return all
}
