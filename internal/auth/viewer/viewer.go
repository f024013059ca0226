// Package viewer carries the permissions of a gateway's client to the code that filters results.
package viewer

import (
	"context"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/patterns"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Viewer is a client and what it may see. The zero Viewer may see nothing.
type Viewer struct {
	// Name is the name of the client's token, or empty without one.
	Name string
	// Read selects the visible modules. One matching set is enough.
	Read []patterns.Set
	// Admin permits reader names and cluster details.
	Admin bool
	// Reduced is set if Without has hidden modules, so that the client may expect results about them.
	Reduced bool
}

// Without returns a copy of v that cannot read the modules that match some comma-separated patterns.
func (v Viewer) Without(exclude string) Viewer {
	if exclude == "" {
		return v
	}
	v.Read, v.Reduced = slices.Clone(v.Read), true
	for i, s := range v.Read {
		v.Read[i].Exclude = strings.TrimPrefix(s.Exclude+","+exclude, ",")
	}
	return v
}

// Unrestricted returns a viewer that may see everything.
func Unrestricted() Viewer { return Viewer{Read: []patterns.Set{{Include: "*"}}, Admin: true} }

// CanRead reports whether the viewer may know that a module exists.
func (v Viewer) CanRead(path string) bool {
	return slices.ContainsFunc(v.Read, func(s patterns.Set) bool { return s.Match(path) })
}

// SeesCauses reports whether the viewer may read free text from the cluster, such as errors and the
// details of gaps. Such text can name any module, so only an admin who can read all modules may.
func (v Viewer) SeesCauses() bool {
	return v.Admin && slices.ContainsFunc(v.Read, func(s patterns.Set) bool {
		return s.Exclude == "" && slices.Contains(strings.Split(s.Include, ","), "*")
	})
}

// Proto returns the viewer for a request to a node. It is never nil.
func (v Viewer) Proto() *ringmodv1.Viewer {
	p := &ringmodv1.Viewer{Admin: v.Admin}
	for _, s := range v.Read {
		p.Read = append(p.Read, &ringmodv1.PatternSet{Include: s.Include, Exclude: s.Exclude})
	}
	return p
}

// FromProto returns the viewer of a request. A request without one is an operator's.
func FromProto(p *ringmodv1.Viewer) Viewer {
	if p == nil {
		return Unrestricted()
	}
	v := Viewer{Admin: p.GetAdmin()}
	for _, s := range p.GetRead() {
		v.Read = append(v.Read, patterns.Set{Include: s.GetInclude(), Exclude: s.GetExclude()})
	}
	return v
}

type contextKey struct{}

// NewContext returns a context that carries v.
func NewContext(ctx context.Context, v Viewer) context.Context {
	return context.WithValue(ctx, contextKey{}, v)
}

// FromContext returns the viewer of an HTTP request, or the zero Viewer if the context has none.
func FromContext(ctx context.Context) Viewer {
	v, _ := ctx.Value(contextKey{}).(Viewer)
	return v
}
