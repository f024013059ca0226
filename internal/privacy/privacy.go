// Package privacy decides whether a module is private.
//
// A member knows its own patterns (--private) and those of the cluster's nodes. Both restrict what
// it does: see [Modules.Contains]. Only its own patterns can turn a check off or release
// credentials, so the packages that do this are given nothing but [Modules.Own].
package privacy

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/work"
)

// ErrOtherNode means that a module is private only by the settings of another node. This node can
// neither request the module from a public host nor accept it unverified.
var ErrOtherNode = errors.New("the module is private on another node")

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
		if rest, ok := strings.CutPrefix(path, pattern); ok && pattern != "" && (rest == "" || rest[0] == '/') {
			return true
		}
	}
	return false
}

// Modules is the set of modules that a member treats as private. It is safe for concurrent use.
// A nil *Modules is empty, and cannot learn.
type Modules struct {
	own     Patterns
	learned atomic.Pointer[Patterns] // without those in own
	changed work.Broadcast
	ready   *work.Latch
}

// New returns the set that the member's own patterns match.
func New(own string) *Modules {
	m := &Modules{own: Patterns(own), ready: work.NewLatch()}
	m.learned.Store(new(Patterns))
	return m
}

// Contains reports whether a module is private on this member or on any node. The name of such a
// module must not reach a public host, a shared cache or a client that cannot read the module.
func (m *Modules) Contains(path string) bool {
	return m != nil && (m.own.Match(path) || m.learned.Load().Match(path))
}

// OnlyElsewhere reports whether a module is private on some node, but not on this member.
func (m *Modules) OnlyElsewhere(path string) bool {
	return m != nil && m.learned.Load().Match(path) && !m.own.Match(path)
}

// Own returns the member's own patterns.
func (m *Modules) Own() string {
	if m == nil {
		return ""
	}
	return string(m.own)
}

// Learned returns the patterns that only other members have.
func (m *Modules) Learned() string {
	if m == nil {
		return ""
	}
	return string(*m.learned.Load())
}

// Patterns returns the patterns that Contains currently applies, as a key for derived state.
func (m *Modules) Patterns() Patterns { return Patterns(strings.Trim(m.Own()+","+m.Learned(), ",")) }

// Learn replaces the patterns of the nodes. Calls must not overlap.
func (m *Modules) Learn(patterns string) {
	own := strings.Split(string(m.own), ",")
	others := slices.DeleteFunc(strings.Split(patterns, ","), func(p string) bool { return slices.Contains(own, p) })
	if learned := Patterns(strings.Join(others, ",")); learned != *m.learned.Load() {
		m.learned.Store(&learned)
		m.changed.Notify()
	}
}

// Changed returns a channel that is closed when the patterns change.
func (m *Modules) Changed() <-chan struct{} { return m.changed.Wait() }

// SetReady records that a starting member has asked the nodes for their patterns, or has given up.
func (m *Modules) SetReady() { m.ready.Open() }

// Wait blocks until SetReady has been called or ctx ends.
func (m *Modules) Wait(ctx context.Context) error {
	if m.ready.IsOpen() {
		return nil
	}
	select {
	case <-m.ready.Opened():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
