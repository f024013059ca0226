// Package refs holds a listing of a git repository's branches and tags.
package refs

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/gitobj"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// The prefixes of full ref names, and the name of the default branch.
const (
	Tags     = "refs/tags/"
	Branches = "refs/heads/"
	Head     = "HEAD"
)

// Ref is a branch or tag.
type Ref struct {
	Name   string
	Object string // the hash that the host advertises, which is that of the tag itself for an annotated tag
	Commit string // the hash that it leads to; in rare cases not that of a commit
}

// Listing is the refs of a repository, sorted by name.
type Listing []Ref

// Parser builds a Listing from the output of 'git ls-remote'.
type Parser struct{ refs Listing }

// Add parses a line. It ignores refs that the go command ignores, such as those of pull requests.
func (p *Parser) Add(line string) {
	hash, name, _ := strings.Cut(line, "\t")
	isWanted := name == Head || strings.HasPrefix(name, Tags) || strings.HasPrefix(name, Branches)
	if !gitobj.IsHash(hash) || strings.ContainsAny(name, " \t") || !isWanted {
		return
	}
	tag, peeled := strings.CutSuffix(name, "^{}")
	if !peeled {
		p.refs = append(p.refs, Ref{Name: name, Object: hash, Commit: hash})
	} else if last := len(p.refs) - 1; last >= 0 && p.refs[last].Name == tag { // the protocol puts it directly after its tag
		p.refs[last].Commit = hash
	}
}

// Listing returns the refs so far.
func (p *Parser) Listing() Listing {
	slices.SortFunc(p.refs, func(a, b Ref) int { return strings.Compare(a.Name, b.Name) })
	return p.refs
}

func (l Listing) search(name string) (int, bool) {
	return slices.BinarySearchFunc(l, name, func(r Ref, name string) int { return strings.Compare(r.Name, name) })
}

// Find returns the ref with a full name.
func (l Listing) Find(name string) (Ref, bool) {
	if i, ok := l.search(name); ok {
		return l[i], true
	}
	return Ref{}, false
}

// WithPrefix returns the refs whose full names have a prefix.
func (l Listing) WithPrefix(prefix string) Listing {
	start, _ := l.search(prefix)
	end := start
	for end < len(l) && strings.HasPrefix(l[end].Name, prefix) {
		end++
	}
	return l[start:end:end]
}

// Named returns the ref that the go command means by a short name. A tag takes precedence over a branch.
func (l Listing) Named(name string) (Ref, bool) {
	for _, full := range []string{Tags + name, Branches + name} {
		if ref, ok := l.Find(full); ok {
			return ref, true
		}
	}
	if name == Head {
		return l.Find(Head)
	}
	return Ref{}, false
}

// At returns a ref at the commit whose hash has the given prefix, unless refs at several commits match.
func (l Listing) At(prefix string) (found Ref, ok bool) {
	for _, ref := range l {
		if !strings.HasPrefix(ref.Commit, prefix) && !strings.HasPrefix(ref.Object, prefix) {
			continue
		}
		if ok && ref.Commit != found.Commit {
			return Ref{}, false
		}
		found, ok = ref, true
	}
	return found, ok
}

// Commits returns the commit of each ref.
func (l Listing) Commits() []string { return sliceutil.Map(l, func(r Ref) string { return r.Commit }) }

// ByName returns the commit of each ref, by its full name.
func (l Listing) ByName() map[string]string {
	commits := make(map[string]string, len(l))
	for _, ref := range l {
		commits[ref.Name] = ref.Commit
	}
	return commits
}

// Digest returns a hash that changes with any ref.
func (l Listing) Digest() uint64 {
	sum := xxhash.New()
	for _, ref := range l {
		_, _ = sum.WriteString(ref.Object + ref.Name + "\n") // it never fails
	}
	return sum.Sum64()
}

// Mainline guesses the branch that has most commits of interest. If no name suggests one, it returns all branches.
// A wrong guess affects only the cost of a request, not its result.
func (l Listing) Mainline() Listing {
	for _, name := range []string{"main", "master", "trunk", "develop"} {
		if ref, ok := l.Find(Branches + name); ok {
			return Listing{ref}
		}
	}
	return l.WithPrefix(Branches)
}

// TagSum returns the go command's Origin.TagSum for a TagPrefix: a checksum of the tags that can affect versions.
func (l Listing) TagSum(prefix string) string {
	dir, _ := path.Split(prefix)
	sum := sha256.New()
	for _, tag := range l.WithPrefix(Tags + prefix) {
		version := strings.TrimPrefix(tag.Name, Tags+dir)
		isFull := semver.IsValid(version) && strings.Count(version, ".") >= 2
		if isFull && !module.IsPseudoVersion(version) {
			fmt.Fprintln(sum, strconv.Quote(dir+version), tag.Commit)
		}
	}
	return "t1:" + base64.StdEncoding.EncodeToString(sum.Sum(nil))
}
