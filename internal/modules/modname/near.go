package modname

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// likeness is how a name may have come to stand for another one, the likeliest first.
type likeness uint8

const (
	otherVersion likeness = iota // of the same module
	otherCase
	sameRepository // another major version, with or without .git, or with the host of a proxy
	above          // the module of a package
	beneath        // a module in a folder
	typo
	unlike
)

// Nearest returns those of held that may have been meant by n, the likeliest first, at most
// most. Where n is DIR/..., they are such as well.
func Nearest(n Name, held iter.Seq[Name], most int) []Name {
	folded := strings.ToLower(n.Path)
	a := asked{n, folded, repositoryOf(folded), 1 + strings.Count(n.Path, "/")}
	var all []candidate
	for h := range held {
		c := a.compare(h)
		if c.like == unlike || slices.ContainsFunc(all, func(o candidate) bool { return o.Name == c.Name }) {
			continue
		}
		i, _ := slices.BinarySearchFunc(all, c, candidate.compare)
		if i < most {
			all = slices.Insert(all[:min(len(all), most-1)], i, c)
		}
	}
	names := make([]Name, len(all))
	for i, c := range all {
		names[i] = c.Name
	}
	return names
}

type candidate struct {
	Name

	like   likeness
	common int // elements of paths, or bytes of versions, that both begin with
}

func (c candidate) compare(o candidate) int {
	return cmp.Or(cmp.Compare(c.like, o.like), cmp.Compare(o.common, c.common), semver.Compare(o.Version, c.Version),
		cmp.Compare(len(c.Path), len(o.Path)), cmp.Compare(c.Path, o.Path))
}

// asked is a name prepared for many comparisons.
type asked struct {
	Name

	folded, repository string
	elements           int
}

// repositoryOf returns a path without major version and .git.
func repositoryOf(path string) string {
	if prefix, _, ok := module.SplitPathVersion(path); ok {
		path = prefix
	}
	return strings.TrimSuffix(path, ".git")
}

func (a *asked) compare(h Name) candidate {
	if !a.Below && h.Path == a.Path && h.Version != "" && a.Version != "" && h.Version != a.Version {
		return candidate{h, otherVersion, common(h.Version, a.Version)}
	}
	h = Name{Path: h.Path}
	if a.Below {
		h.Path = first(h.Path, a.elements)
	}
	like := a.likeness(h.Path)
	h.Below = a.Below && like != above // a module is not below what is below it
	return candidate{h, like, together(h.Path, a.Path)}
}

func (a *asked) likeness(path string) likeness {
	if path == a.Path {
		return unlike // it is the same
	}
	folded := strings.ToLower(path)
	repository := repositoryOf(folded)
	switch {
	case folded == a.folded:
		return otherCase
	case repository == a.repository, strings.HasSuffix(a.folded, "/"+folded): // behind a proxy's host
		return sameRepository
	case strings.HasPrefix(a.folded, repository+"/"):
		return above
	case strings.HasPrefix(folded, a.repository+"/"):
		return beneath
	case isTypo(repository, a.repository):
		return typo
	default:
		return unlike
	}
}

// first returns that many elements of a path, or all.
func first(path string, elements int) string {
	all := strings.SplitN(path, "/", elements+1)
	return strings.Join(all[:min(len(all), elements)], "/")
}

// together returns how many elements two paths begin with together.
func together(a, b string) (n int) {
	as, bs := strings.Split(a, "/"), strings.Split(b, "/")
	for n < min(len(as), len(bs)) && as[n] == bs[n] {
		n++
	}
	return n
}

// common returns how many bytes two strings begin with together.
func common(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// isTypo reports whether two paths differ by one letter that is missing, added or another
// one, or by two that have changed places.
func isTypo(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	if len(b)-len(a) > 1 {
		return false
	}
	i := common(a, b)
	if len(a) < len(b) {
		return a[i:] == b[i+1:]
	}
	return i+1 >= len(a) || a[i+1:] == b[i+1:] || a[i] == b[i+1] && a[i+1] == b[i] && a[i+2:] == b[i+2:]
}
