package policy

import (
	goversion "go/version"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// Facts is the input of a decision about one version.
type Facts struct {
	Now     time.Time
	Private bool
	// Age is used only if Module.NeedsAge is true.
	Age Age
	// Vulns is the result of vulndb.Snapshot.Affecting.
	Vulns []vulndb.Match
	// Database is the source of Vulns. It selects the version to upgrade to, and may be nil.
	Database *vulndb.Snapshot
	// Fix is the result of vulndb.Snapshot.Fixes. A fix is exempt from minimum ages.
	Fix bool
	// MinAge is the minimum age in the request's URL. It applies in addition to the rules.
	MinAge time.Duration
}

// NeedsAge reports whether Decide uses f.Age. All other facts must be set.
func (m Module) NeedsAge(version string, f Facts) bool {
	f.Age = Age{}
	e := m.evaluation(version, f)
	d := e.run(false)
	if !d.Denied {
		d = e.run(true)
	}
	return d.Denied && d.Kind == MinAge
}

// NeedsVulns reports whether an enforced rule denies the version if it is vulnerable.
func (m Module) NeedsVulns(version string) bool {
	e := m.evaluation(version, Facts{})
	return e.restriction(vulnerable, false) != nil
}

// Decide evaluates the rules for a version, except those for licenses; see [Module.DecideLicenses].
func (m Module) Decide(version string, f Facts) Decision {
	e := m.evaluation(version, f)
	d := e.run(false)
	if !d.Denied && slices.ContainsFunc(m.matches, func(r match) bool { return r.dryRun }) {
		if dry := e.run(true); dry.Denied {
			d = dry
			d.Denied, d.DryRun = false, true
		}
	}
	if d.Kind == Vulnerable && d.Exception == "" {
		d.Fixed = f.Database.Upgrade(m.path, d.Fixed)
	}
	d.Recheck = e.recheck
	return d
}

// evaluation is the state of one decision.
type evaluation struct {
	Module
	Facts
	version string // for the toolchain, its Go release as a semantic version
	rank    int    // of version in bounds
	recheck time.Time
}

func (m Module) evaluation(version string, f Facts) evaluation {
	if m.path == toolchainModule {
		version = vulndb.ToolchainSemver(version)
	}
	return evaluation{Module: m, Facts: f, version: version, rank: m.bounds.rank(version)}
}

// before reports whether t is in the future, and notes that the decision can change then.
func (e *evaluation) before(t time.Time) bool {
	if !e.Now.Before(t) {
		return false
	}
	e.recheck = Earliest(e.recheck, t)
	return true
}

func (e *evaluation) selects(r *match) bool {
	if r.versions == nil {
		return true
	}
	return r.ranks.contains(e.rank) && r.goVersions == (e.path == toolchainModule)
}

// exempt reports whether a restriction applies to the module only if a rule names it.
func (e *evaluation) exempt(p property) bool {
	if e.path == toolchainModule || e.path == vulnDBModule {
		return true
	}
	return e.Private && (p == minAge || p == licenses)
}

// restriction returns the rule that decides a property, or nil if there is none or it permits the
// version. Only restrictions match aliases of a path, so an alias never gains a permission.
func (e *evaluation) restriction(p property, dryRun bool) *match {
	for i := range e.matches {
		r := &e.matches[i]
		switch effect := r.effects[p]; {
		case effect == unset, r.dryRun && !dryRun, effect == permit && !r.exact, !e.selects(r):
		case effect == permit, !r.named && e.exempt(p):
			return nil
		default:
			return r
		}
	}
	return nil
}

// run returns the most severe denial or, if there is none, the most severe exception or warning.
// If dryRun is set, dry-run rules count as enforced.
func (e *evaluation) run(dryRun bool) Decision {
	var result Decision
	denies := func(d Decision) bool {
		if d.Denied || result.Kind == 0 {
			result = d
		}
		return d.Denied
	}
	vulns := e.restriction(vulnerable, dryRun)
	if vulns != nil {
		for _, v := range e.Vulns {
			if v.Malware && denies(e.except(vulns.denial(Malware, describe(v)), v.Record)) {
				return result
			}
		}
	}
	if r := e.restriction(access, dryRun); r != nil && denies(e.except(e.denied(r), nil)) {
		return result
	}
	if vulns != nil && denies(e.vulnerable(vulns)) {
		return result
	}
	if e.Fix {
		return result
	}
	r := e.restriction(minAge, dryRun)
	if r != nil && e.young(r.minAge) && denies(e.except(e.tooYoung(r.denial(MinAge, ""), r.minAge), nil)) {
		return result
	}
	clientAgeApplies := e.MinAge > 0 && (r != nil || !e.exempt(minAge))
	if clientAgeApplies && e.young(e.MinAge) {
		return e.tooYoung(Decision{Denied: true, Kind: MinAge}, e.MinAge)
	}
	return result
}

func (r *match) denial(kind Kind, reason string) Decision {
	d := Decision{Denied: true, Kind: kind, Line: r.line, Rule: r.pattern, Reason: reason}
	if r.versions != nil {
		d.Rule += " " + r.versionsText
	}
	return d
}

// denied returns the denial of a deny rule. A bound such as <v1.4.0 names the fixed version, unless
// that is denied too.
func (e *evaluation) denied(r *match) Decision {
	d := r.denial(Deny, r.reason)
	d.allVersions = r.versions == nil
	i, _ := r.versions.find(e.version)
	if i.to == "" || semver.Prerelease(i.to) != "" {
		return d
	}
	switch next := (evaluation{Module: e.Module, version: i.to, rank: e.bounds.rank(i.to)}); {
	case next.restriction(access, false) != nil:
	case r.goVersions:
		d.Fixed = "go" + i.to[1:]
	case module.Check(e.path, i.to) == nil:
		d.Fixed = i.to
	}
	return d
}

// vulnerable decides on the certain, reviewed matches that have a fix. Fixed is the highest of their fixes.
func (e *evaluation) vulnerable(r *match) Decision {
	var result Decision
	fixed := ""
	for _, v := range e.Vulns {
		if v.Malware || !v.Enforceable() {
			continue
		}
		if fixed == "" || semver.Compare(fixed, v.Fixed) < 0 || goversion.Compare(fixed, v.Fixed) < 0 {
			fixed = v.Fixed
		}
		d := e.except(r.denial(Vulnerable, describe(v)), v.Record)
		if end := v.KnownSince().Add(r.grace); d.Denied && r.grace > 0 && e.before(end) {
			d.Denied, d.Starts = false, end
		}
		sooner := !d.Starts.IsZero() && (result.Starts.IsZero() || d.Starts.Before(result.Starts))
		outranks := d.Denied || sooner || result.Kind == 0
		if !result.Denied && outranks {
			result = d
		}
	}
	result.Fixed = fixed
	return result
}

func describe(v vulndb.Match) string {
	return textfmt.Line(strings.TrimSuffix(v.ID+": "+v.Summary, ": "), 300)
}

func (e *evaluation) young(age time.Duration) bool {
	return e.Age.Since.IsZero() || e.before(e.Age.Since.Add(age))
}

// tooYoung completes the denial of a version that is younger than age.
func (e *evaluation) tooYoung(d Decision, age time.Duration) Decision {
	d.Reason = "Versions must be at least " + FormatAge(age) + " old."
	d.age = e.Age
	if !e.Age.Since.IsZero() {
		d.Until = e.Age.Since.Add(age)
		d.mayBeOlder = !e.Now.Before(e.Age.NotBefore.Add(age))
	}
	return d
}

// except lifts a denial if an exception covers it. record is the denial's cause, or nil.
func (e *evaluation) except(d Decision, record *vulndb.Record) Decision {
	for i := range e.matches {
		x := &e.matches[i]
		if !x.exception || !x.exact || !e.selects(x) || !x.lifts(record) {
			continue
		}
		if e.before(x.expires) {
			d.Denied = false
			d.Exception = x.reason
			d.Expires = x.expires
			d.Until = time.Time{}
			return d
		}
		if x.expires.After(d.Expires) {
			d.Expires = x.expires
		}
	}
	return d
}

// lifts reports whether an exception covers a denial. Malware must be listed by ID.
func (r *rule) lifts(record *vulndb.Record) bool {
	if r.advisories == nil {
		return record == nil || !record.Malware
	}
	return record != nil && slices.ContainsFunc(r.advisories, record.HasID)
}

// Earliest returns the earlier of two times, where the zero time is the latest.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || (b.Before(a) && !b.IsZero()) {
		return b
	}
	return a
}
