package prober

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxReported limits the problems in a node's report.
const maxReported = 64

// AddTo adds the problems of sources to a node's report. It also marks the hosts of which IsUnknown is true,
// and removes their errors and routes.
func (p *Prober) AddTo(report *ringmodv1.MemberReport) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	unknown := p.unknownHosts()
	isUnknown := func(host string) bool { return unknown[strings.TrimSuffix(host, ":443")] }
	for _, h := range report.GetHosts() {
		h.Unknown = isUnknown(h.GetHost())
	}
	report.Routes = slices.DeleteFunc(report.GetRoutes(), func(r *ringmodv1.UpstreamRoute) bool {
		host, isCodeHost := strings.CutPrefix(r.GetSource(), "vcs/")
		return isCodeHost && isUnknown(host)
	})
	report.SourceProblems = slices.DeleteFunc(report.GetSourceProblems(), func(problem *ringmodv1.SourceProblem) bool {
		return problem.GetKind() == ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS && isUnknown(problem.GetSource())
	})

	failing := sliceutil.Filter(slices.Collect(maps.Values(p.sources)), func(s *state) bool { return s.problem != nil })
	slices.SortFunc(failing, func(a, b *state) int {
		return cmp.Or(sliceutil.TrueFirst(a.source.Configured, b.source.Configured), cmp.Compare(a.source.Host, b.source.Host), cmp.Compare(a.source.Name, b.source.Name))
	})
	for _, s := range failing[:min(len(failing), maxReported)] {
		s.problem.addTo(report, s.source)
	}
}

func (p *problem) addTo(report *ringmodv1.MemberReport, source Source) {
	age, host, detail := durationpb.New(time.Since(p.since)), wire.Line(source.Host), wire.Line(p.Detail)
	kind := ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS
	switch p.Outcome {
	case NoAccess, LoginRequired, LoginRejected:
		report.RejectedCredentials = append(report.RejectedCredentials, &ringmodv1.RejectedCredentials{
			Entry: wire.Line(source.Name), Host: host, Route: source.Route, Age: age, Detail: detail, Uncertain: p.uncertain,
		})
		return
	case NotFound:
		kind = ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ONLY_NOT_FOUND
	}
	report.SourceProblems = append(report.SourceProblems, &ringmodv1.SourceProblem{
		Source: host, Kind: kind, Count: uint64(p.tested), Age: age, LastAge: durationpb.New(0), Detail: detail, Uncertain: p.uncertain,
	})
}

// unknownHosts has an entry for each host of a source.
func (p *Prober) unknownHosts() map[string]bool {
	unknown := map[string]bool{}
	for id, s := range p.sources {
		others, seen := unknown[id.host]
		unknown[id.host] = s.isUnknown() && (others || !seen)
	}
	return unknown
}

func (s *state) isUnknown() bool {
	isIdle := !s.used.IsZero() && time.Since(s.used) > forgetAfter
	return !s.source.Configured && (len(s.samples) == 0 || isIdle)
}

// IsUnknown reports whether only clients have named a host, and it has either supplied nothing or been
// unused for an hour. Its failures are no reason for an alarm.
func (p *Prober) IsUnknown(host string) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unknownHosts()[strings.ToLower(host)]
}

// HasSamples reports whether any source has supplied something.
func (p *Prober) HasSamples() bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.sources {
		if len(s.samples) > 0 {
			return true
		}
	}
	return false
}

// HasSupplied reports whether a source has supplied something.
func (p *Prober) HasSupplied(source Source) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.sources[source.id()]
	return s != nil && len(s.samples) > 0
}

// SeemsEmpty reports whether a proxy has lacked three unrelated modules for clients since it last
// supplied a file or passed a test.
func (p *Prober) SeemsEmpty(host string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, s := range p.sources {
		if id.host != strings.ToLower(host) || s.source.Zips {
			continue
		}
		missing := sliceutil.Filter(s.failures, func(f failure) bool { return f.outcome == NotFound })
		if len(unrelated(missing)) >= maxSamples {
			return true
		}
	}
	return false
}
