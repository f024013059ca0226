package modname

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// similarity is how two names resemble each other. Lower values are better suggestions.
type similarity uint8

const (
	otherVersion similarity = iota // another version of the same module
	otherCase
	sameRepository // differs only in major version, a .git suffix or a leading proxy host
	ancestor       // a module that may contain the requested package
	descendant     // a module in a subdirectory
	typo
	unrelated
)

// Nearest returns up to limit known names that are similar to n, most likely first. If n is a
// prefix such as DIR/..., the results are prefixes too, except for modules that may contain DIR.
func Nearest(n Name, known iter.Seq[Name], limit int) []Name {
	folded := strings.ToLower(n.Path)
	q := nameQuery{n, folded, repositoryOf(folded), 1 + strings.Count(n.Path, "/")}
	var all []candidate
	for h := range known {
		c := q.compare(h)
		if c.similarity == unrelated || slices.ContainsFunc(all, func(o candidate) bool { return o.Name == c.Name }) {
			continue
		}
		i, _ := slices.BinarySearchFunc(all, c, candidate.compare)
		if i < limit {
			all = slices.Insert(all[:min(len(all), limit-1)], i, c)
		}
	}
	return sliceutil.Map(all, func(c candidate) Name { return c.Name })
}

type candidate struct {
	Name

	similarity similarity
	common     int // length of the common prefix, in path elements or version bytes
}

func (c candidate) compare(o candidate) int {
	return cmp.Or(cmp.Compare(c.similarity, o.similarity), cmp.Compare(o.common, c.common), semver.Compare(o.Version, c.Version),
		cmp.Compare(len(c.Path), len(o.Path)), cmp.Compare(c.Path, o.Path))
}

// nameQuery is a name with precomputed forms for repeated comparisons.
type nameQuery struct {
	Name

	folded, repository string
	elements           int
}

// repositoryOf returns path without its major version and .git suffixes.
func repositoryOf(path string) string {
	if prefix, _, ok := module.SplitPathVersion(path); ok {
		path = prefix
	}
	return strings.TrimSuffix(path, ".git")
}

func (q *nameQuery) compare(h Name) candidate {
	if !q.Below && h.Path == q.Path && h.Version != "" && q.Version != "" && h.Version != q.Version {
		return candidate{h, otherVersion, commonPrefixLen(h.Version, q.Version)}
	}
	h = Name{Path: h.Path}
	if q.Below {
		h.Path = firstElements(h.Path, q.elements)
	}
	sim := q.classify(h.Path)
	h.Below = q.Below && sim != ancestor // an ancestor is suggested as a single module
	return candidate{h, sim, commonElements(h.Path, q.Path)}
}

func (q *nameQuery) classify(path string) similarity {
	if path == q.Path {
		return unrelated // never suggest the name itself
	}
	folded := strings.ToLower(path)
	repository := repositoryOf(folded)
	switch {
	case folded == q.folded:
		return otherCase
	case repository == q.repository, strings.HasSuffix(q.folded, "/"+folded): // the suffix test catches a module path that was pasted after a proxy's host name
		return sameRepository
	case strings.HasPrefix(q.folded, repository+"/"):
		return ancestor
	case strings.HasPrefix(folded, q.repository+"/"):
		return descendant
	case isTypo(repository, q.repository):
		return typo
	default:
		return unrelated
	}
}

func firstElements(path string, elements int) string {
	all := strings.SplitN(path, "/", elements+1)
	return strings.Join(all[:min(len(all), elements)], "/")
}

func commonElements(a, b string) (n int) {
	as, bs := strings.Split(a, "/"), strings.Split(b, "/")
	for n < min(len(as), len(bs)) && as[n] == bs[n] {
		n++
	}
	return n
}

func commonPrefixLen(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// isTypo reports whether a and b differ by at most one edit or adjacent transposition.
func isTypo(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	if len(b)-len(a) > 1 {
		return false
	}
	i := commonPrefixLen(a, b)
	if len(a) < len(b) {
		return a[i:] == b[i+1:]
	}
	return i+1 >= len(a) || a[i+1:] == b[i+1:] || a[i] == b[i+1] && a[i+1] == b[i] && a[i+2:] == b[i+2:]
}
