package health

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// SourceProblems returns the problems that m reports, except the errors that have stopped and those that any of members disproves.
func SourceProblems(members []*ringmodv1.MemberStatus, m *ringmodv1.MemberStatus) []*ringmodv1.SourceProblem {
	return sliceutil.Filter(m.GetReport().GetSourceProblems(), func(p *ringmodv1.SourceProblem) bool {
		hasStopped := p.GetKind() == ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS && p.GetLastAge().AsDuration() >= errorRecoveryTime
		return !hasStopped && !slices.ContainsFunc(members, func(other *ringmodv1.MemberStatus) bool { return disproves(other.GetReport(), p) })
	})
}

// disproves reports whether a node has had a better result from the source of p since p was last seen. Each
// node counts only the requests for its own part of the modules. A test that keeps failing is never disproved.
func disproves(r *ringmodv1.MemberReport, p *ringmodv1.SourceProblem) bool {
	isLater := func(age *durationpb.Duration) bool {
		return age != nil && age.AsDuration() < p.GetLastAge().AsDuration()
	}
	switch p.GetKind() {
	case ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS, ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ONLY_NOT_FOUND:
		return slices.ContainsFunc(r.GetHosts(), func(h *ringmodv1.HostReport) bool { return h.GetHost() == p.GetSource() && isLater(h.GetContentAge()) })
	default:
		return false
	}
}

// sourceProblems returns a function that finds each source with a problem of the given kind.
func sourceProblems(kind ringmodv1.SourceProblemKind) func(*cluster) []finding {
	return func(c *cluster) (found []finding) {
		all, counts := observations{}, map[string]int{}
		for _, m := range c.current {
			for _, p := range SourceProblems(c.current, m) {
				if p.GetKind() == kind {
					all.add(p.GetSource(), m.GetMember().GetId(), p.GetDetail(), p.GetLastAge().AsDuration(), 0)
					counts[p.GetSource()] += int(p.GetCount())
					if !p.GetUncertain() {
						all[p.GetSource()].certain = true
					}
				}
			}
		}
		for _, s := range all.sorted() {
			found = append(found, finding{who: c.group(unique(s.reporters)...), values: placeholders{
				"source": sourceName(s.name), "times": textfmt.Number(counts[s.name], "time", "times"), "age": textfmt.Duration(s.age), "error": s.lastError,
				"doubt": s.doubt("module"),
			}})
		}
		return found
	}
}

// doubt returns the value of the {doubt} placeholder, which follows a sentence. A thing is what the source was tested with.
func (s *observation) doubt(thing string) string {
	if s.certain {
		return ""
	}
	return " This is uncertain: at most one " + thing + " is known to have worked, so those requested may only be deleted or misspelled."
}

// sourceName returns the name by which an operator knows a SourceProblem.source.
func sourceName(source string) string {
	switch source {
	case "public":
		return "--upstream"
	case "private":
		return "--private-upstream"
	}
	return strings.TrimPrefix(source, "vcs/")
}
