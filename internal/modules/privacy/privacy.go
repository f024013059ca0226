// Package privacy decides whether a module is private.
//
// A member knows its own patterns (--private) and those of the cluster's nodes. Both restrict what
// it does: see [Modules.Contains]. Only its own patterns can turn a check off or release
// credentials, so the packages that do this are given nothing but [Modules.Own].
//
// Package clusterstate learns the nodes' patterns, and package privateguard refuses the requests that would
// reveal a name while patterns differ.
package privacy

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/work"
)

// ErrOtherNode means that a module is private only by the settings of another node. This node can
// neither request the module from a public host nor accept it unverified.
var ErrOtherNode = errors.New("the module is private on another node")

// ErrOnlyOnClient means that a module is private by a client's settings, but not by the cluster's.
var ErrOnlyOnClient = errors.New("the module matches the client's GOPRIVATE, GONOPROXY or GONOSUMDB but not the cluster's --private, " +
	"so its name could reach a public host: add it to --private on the nodes or, if it is public, set those variables to none for this command")

// Header is the HTTP request header with which a client says, by the value "true", that a module is
// private by its settings.
const Header = "Ringmod-Private"

// PatternHeader is the HTTP response header that names the pattern because of which a checksum lookup is refused.
const PatternHeader = "Ringmod-Private-Pattern"

// NodeCheck fails if a node might send the name of a private module to a public host.
type NodeCheck func(ctx context.Context, node, path string) error

// Run calls c. A nil NodeCheck accepts every node.
func (c NodeCheck) Run(ctx context.Context, node, path string) error {
	if c == nil {
		return nil
	}
	return c(ctx, node, path)
}

// Patterns is a list of module path patterns in GOPRIVATE syntax.
type Patterns string

// Match is like module.MatchPrefixPatterns, but is faster for patterns without wildcards.
func (p Patterns) Match(path string) bool {
	for pattern := range strings.SplitSeq(string(p), ",") {
		if strings.ContainsAny(pattern, `*?[\`) {
			if module.MatchPrefixPatterns(pattern, path) {
				return true
			}
			continue
		}
		pattern = strings.TrimSuffix(pattern, "/")
		rest, isPrefix := strings.CutPrefix(path, pattern)
		endsElement := rest == "" || rest[0] == '/'
		if pattern != "" && isPrefix && endsElement {
			return true
		}
	}
	return false
}

// Matching returns the first pattern that matches path, or "".
func (p Patterns) Matching(path string) string {
	for pattern := range strings.SplitSeq(string(p), ",") {
		if Patterns(pattern).Match(path) {
			return pattern
		}
	}
	return ""
}

// Without returns the patterns of p that match more than other does. Removing the rest from a client's
// GONOPROXY is safe if other is the cluster's --private.
func (p Patterns) Without(other Patterns) Patterns {
	kept := slices.DeleteFunc(strings.Split(string(p), ","), func(pattern string) bool { return pattern == "" || other.Match(pattern) })
	return Patterns(strings.Join(kept, ","))
}

// Modules is the set of modules that a member treats as private. It is safe for concurrent use.
// A nil *Modules is empty, and cannot learn.
type Modules struct {
	own     Patterns
	nodes   atomic.Pointer[Patterns]
	changed work.Broadcast
	ready   *work.Latch
}

// New returns the set that the member's own patterns match.
func New(own string) *Modules {
	m := &Modules{own: Patterns(own), ready: work.NewLatch()}
	m.nodes.Store(new(Patterns))
	return m
}

// Contains reports whether a module is private on this member or on any node. The name of such a
// module must not reach a public host, a shared cache or a client that cannot read the module.
func (m *Modules) Contains(path string) bool {
	return m != nil && (m.own.Match(path) || m.nodes.Load().Match(path))
}

// OnNodes reports whether a module is private on any node, so that no node sends its name to a
// public host. A gateway's own patterns protect only the requests that pass through it.
func (m *Modules) OnNodes(path string) bool { return m != nil && m.nodes.Load().Match(path) }

// OnlyElsewhere reports whether a module is private on some node, but not on this member.
func (m *Modules) OnlyElsewhere(path string) bool {
	return m.OnNodes(path) && !m.own.Match(path)
}

// Own returns the member's own patterns.
func (m *Modules) Own() string {
	if m == nil {
		return ""
	}
	return string(m.own)
}

// OwnDigest identifies the member's own patterns, in any order. It is 0 if there are none.
func (m *Modules) OwnDigest() uint64 {
	var list []string
	for pattern := range strings.SplitSeq(m.Own(), ",") {
		if pattern != "" && pattern != "none" {
			list = append(list, strings.TrimSuffix(pattern, "/"))
		}
	}
	if len(list) == 0 {
		return 0
	}
	slices.Sort(list)
	return xxhash.Sum64String(strings.Join(slices.Compact(list), ","))
}

// Learned returns the patterns of the nodes.
func (m *Modules) Learned() string {
	if m == nil {
		return ""
	}
	return string(*m.nodes.Load())
}

// Patterns returns the patterns that Contains currently applies, as a key for derived state.
func (m *Modules) Patterns() Patterns { return Patterns(strings.Trim(m.Own()+","+m.Learned(), ",")) }

// Learn replaces the patterns of the nodes. Calls must not overlap.
func (m *Modules) Learn(patterns string) {
	if learned := Patterns(patterns); learned != *m.nodes.Load() {
		m.nodes.Store(&learned)
		m.changed.Notify()
	}
}

// Changed returns a channel that is closed when the patterns change.
func (m *Modules) Changed() <-chan struct{} { return m.changed.Wait() }

// SetReady records that a starting member has asked the nodes for their patterns, or has given up.
func (m *Modules) SetReady() { m.ready.Open() }

// Wait blocks until SetReady has been called or ctx ends.
func (m *Modules) Wait(ctx context.Context) error { return m.ready.Wait(ctx) }

// PublicModule stands for the public modules that a client's private pattern should not match.
const PublicModule = "github.com/user/repository"
