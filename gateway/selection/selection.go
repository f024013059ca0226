// Package selection applies policy decisions to version lists, @latest and version queries.
//
// It decides the response if the latest version, or every version, is denied. Package resolve determines
// which other versions must be omitted with the denied ones.
//
// It performs no I/O itself.
package selection

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

// batch is how many pseudo-versions are decided together, which bounds the lookups for one that is
// old enough.
const batch = 16

// maxNewest limits the versions that ListNewest decides one at a time.
const maxNewest = 200

// Selection filters one response about one module. It is not safe for concurrent use.
type Selection struct {
	Path string
	// Decide returns one decision per version.
	Decide func(versions []string) ([]policy.Decision, error)
	// GoMod returns the go.mod of a version, or nil if the version has none that can be served.
	GoMod func(version string) ([]byte, error)
	// Known returns the versions that the cluster stores, in any order.
	Known func() ([]string, error)
	// Usable reports whether the client could download a version that Known returned.
	Usable func(version string) bool

	hidden  map[string]bool
	allowed int
	young   bool // a version is hidden because of its age
	expires time.Time
	err     error // the first error of GoMod
}

// Expires returns when a version in the result may become denied, or the zero time if none will.
func (s *Selection) Expires() time.Time { return s.expires }

// List returns the body of @v/list without the lines of hidden versions.
func (s *Selection) List(list []byte) ([]byte, error) {
	m := resolve.FromList(s.Path, list, s.read)
	if err := s.decide(m.Listed); err != nil {
		return list, err
	}
	return s.filter(m, list)
}

// ListNewest is like List, but calls Decide only down to the versions that the go command reads for "latest". It passes
// the others to decideRest. If that is nil, they stay listed.
func (s *Selection) ListNewest(list []byte, decideRest func(versions []string) ([]policy.Decision, error)) ([]byte, error) {
	m, decided := resolve.FromList(s.Path, list, s.read), map[string]bool{}
	isDecided := func(version string) bool { return decided[version] }
	for remaining := list; len(decided) < maxNewest; remaining = s.without(m, list) {
		newest, _ := resolve.Consulted(s.Path, func(t target.Target) ([]byte, error) {
			if t.Kind != target.List {
				return nil, nil
			}
			return remaining, nil
		})
		if newest = slices.DeleteFunc(newest, isDecided); len(newest) == 0 {
			break
		}
		if err := s.decide(newest); err != nil {
			return nil, err
		}
		for _, version := range newest {
			decided[version] = true
		}
	}
	if decideRest != nil {
		if err := s.decideWith(decideRest, slices.DeleteFunc(slices.Clone(m.Listed), isDecided)); err != nil {
			return nil, err
		}
	}
	return s.filter(m, list)
}

func (s *Selection) filter(m *resolve.Module, list []byte) ([]byte, error) {
	if s.unfiltered() {
		return list, nil
	}
	filtered := s.without(m, list)
	return filtered, s.err
}

// without returns the list of m without the hidden versions, and those that must be omitted with them.
func (s *Selection) without(m *resolve.Module, list []byte) []byte {
	if len(s.hidden) == 0 {
		return list
	}
	kept := make(map[string]bool, len(m.Listed))
	for _, v := range m.Without(s.isHidden).Listed {
		kept[v] = true
	}
	filtered := make([]byte, 0, len(list))
	for line := range bytes.Lines(list) {
		for version := range bytes.FieldsSeq(line) {
			if kept[string(version)] {
				filtered = append(filtered, line...)
			}
			break
		}
	}
	return filtered
}

// Resolve returns the version that replaces upstream's answer to "latest" or a version prefix, or ""
// if there is none. list is the unfiltered body of @v/list.
func (s *Selection) Resolve(query, upstream string, list []byte) (string, error) {
	m := resolve.FromList(s.Path, list, s.read)
	if !slices.Contains(m.Listed, upstream) {
		m.Listed = append(m.Listed, upstream)
	}
	if err := s.decide(m.Listed); err != nil {
		return "", err
	}
	if query != "latest" { // Decide looks closely only at the newest versions that it is given
		if err := s.decide([]string{upstream}); err != nil {
			return "", err
		}
	}
	if module.IsPseudoVersion(upstream) {
		if !s.hidden[upstream] {
			return upstream, nil
		}
		// Storing the go.mod makes this commit a candidate later, even if the branch has moved on.
		_, _ = s.GoMod(upstream)
		earlier, err := s.earlierCommits(upstream)
		if err != nil {
			return "", err
		}
		m.Listed = append(m.Listed, earlier...)
	}
	if s.unfiltered() {
		return upstream, nil
	}
	m = m.Without(s.isHidden)
	if slices.Contains(m.Listed, upstream) {
		return upstream, s.err
	}
	version := m.Match(query)
	return version, s.err
}

// earlierCommits returns the most recent known pseudo-versions before head that are not hidden.
// Commit times only order them; they are no evidence of age.
func (s *Selection) earlierCommits(head string) ([]string, error) {
	known, err := s.Known()
	if err != nil {
		return nil, err
	}
	known = slices.DeleteFunc(known, func(v string) bool { return !module.IsPseudoVersion(v) || compareCommits(v, head) >= 0 })
	slices.SortFunc(known, func(a, b string) int { return compareCommits(b, a) })
	for versions := range slices.Chunk(known, batch) {
		if err := s.decide(versions); err != nil {
			return nil, err
		}
		if versions = slices.DeleteFunc(versions, func(v string) bool { return s.hidden[v] || !s.Usable(v) }); len(versions) > 0 {
			return versions, nil
		}
	}
	return nil, nil
}

func compareCommits(a, b string) int {
	timeA, _ := module.PseudoVersionTime(a)
	timeB, _ := module.PseudoVersionTime(b)
	return cmp.Or(timeA.Compare(timeB), semver.Compare(a, b))
}

// decide records the decisions about versions. The go command ignores invalid ones.
func (s *Selection) decide(versions []string) error { return s.decideWith(s.Decide, versions) }

func (s *Selection) decideWith(decide func([]string) ([]policy.Decision, error), versions []string) error {
	versions = slices.DeleteFunc(slices.Clone(versions), func(v string) bool { return !semver.IsValid(v) })
	if len(versions) == 0 {
		return nil
	}
	decisions, err := decide(versions)
	if err != nil {
		return err
	}
	for i := range decisions {
		d := &decisions[i]
		if d.Denied && !d.DryRun {
			if s.hidden == nil {
				s.hidden = map[string]bool{}
			}
			s.hidden[versions[i]] = true
			s.young = s.young || d.Kind == policy.MinAge
			continue
		}
		s.allowed++
		s.expires = policy.Earliest(s.expires, d.Recheck)
	}
	return nil
}

// unfiltered reports whether the response stays as it is. That includes a module whose versions are
// all denied, so that the go command requests a zip and shows the reason.
func (s *Selection) unfiltered() bool {
	allDenied := s.allowed == 0 && !s.young
	return len(s.hidden) == 0 || allDenied
}

func (s *Selection) isHidden(version string) bool { return s.hidden[version] }

// read implements resolve.Module.Read.
func (s *Selection) read(version string, file resolve.Files) []byte {
	if file != resolve.Mod || s.err != nil {
		return nil
	}
	var data []byte
	data, s.err = s.GoMod(version)
	return data
}
