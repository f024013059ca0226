package outcomes

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Kind is a way in which a source can respond and still be of no use.
type Kind uint8

// The kinds of problems.
const (
	Errors       Kind = iota + 1 // requests fail or time out
	WrongContent                 // the file that Event.Subject names failed verification
)

// lifetimes has the time after its last event for which a problem counts.
var lifetimes = map[Kind]time.Duration{Errors: 10 * time.Minute, WrongContent: time.Hour}

// maxProblems limits the problems of each kind in one Record. The oldest is forgotten first.
const maxProblems = 256

// Event is one sign of a problem.
type Event struct {
	Kind    Kind
	Subject string // tells problems of one kind apart; may be empty
	Module  string
	// Certain marks an event that proves the problem. Otherwise that takes FailureThreshold unrelated modules.
	Certain bool
	Err     *cacheapi.Error // may be nil
}

// Problem is a series of events, with the last of them.
type Problem struct {
	Event

	Source      string
	Count       int
	First, Last time.Time
}

type problemKey struct {
	kind    Kind
	subject string
}

type series struct {
	Problem

	modules []string // unrelated ones; at most FailureThreshold
}

func (s *series) isExpired() bool { return time.Since(s.Last) > lifetimes[s.Kind] }

// Note records an event.
func (r *Record) Note(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	key, now := problemKey{e.Kind, e.Subject}, time.Now()
	s := r.problems[key]
	if s == nil || s.isExpired() {
		r.makeRoom(e.Kind)
		s = &series{Problem: Problem{Source: r.source, First: now}}
		r.problems[key] = s
	}
	// The go command requests all prefixes of a path, so those are one mistake. Keep the longest,
	// because the shortest is related to every module of its host.
	switch i := slices.IndexFunc(s.modules, func(m string) bool { return AreRelated(m, e.Module) }); {
	case i < 0:
		s.modules = addDistinct(s.modules, e.Module)
	case len(e.Module) > len(s.modules[i]):
		s.modules[i] = e.Module
	}
	e.Certain = e.Certain || s.Certain || len(s.modules) == FailureThreshold
	s.Event, s.Count, s.Last = e, s.Count+1, now
}

// AreRelated reports whether one path is a prefix of the other, so that one mistake can explain the failures of both.
func AreRelated(a, b string) bool {
	return strings.HasPrefix(a+"/", b+"/") || strings.HasPrefix(b+"/", a+"/")
}

func (r *Record) makeRoom(kind Kind) {
	if r.problems == nil {
		r.problems = map[problemKey]*series{}
	}
	all := sliceutil.Filter(slices.Collect(maps.Values(r.problems)), func(s *series) bool { return s.Kind == kind })
	if len(all) >= maxProblems {
		oldest := slices.MinFunc(all, func(a, b *series) int { return a.Last.Compare(b.Last) })
		delete(r.problems, problemKey{kind, oldest.Subject})
	}
}

// Clear ends a problem.
func (r *Record) Clear(kind Kind, subject string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.problems, problemKey{kind, subject})
}

// Problem returns a current problem, even if it is not certain.
func (r *Record) Problem(kind Kind, subject string) (_ Problem, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.problems[problemKey{kind, subject}]
	if s == nil || s.isExpired() {
		return Problem{}, false
	}
	return s.Problem, true
}

// certainProblems also forgets those that have expired.
func (r *Record) certainProblems() (all []Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, s := range r.problems {
		if s.isExpired() {
			delete(r.problems, key)
		} else if s.Certain {
			all = append(all, s.Problem)
		}
	}
	return all
}

// Problems returns the certain problems of all sources, sorted by source, kind and subject.
func (t *Table) Problems() (all []Problem) {
	for _, r := range t.records.Values() {
		all = append(all, r.certainProblems()...)
	}
	slices.SortFunc(all, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Subject, b.Subject))
	})
	return all
}
