// Package refusal tells the pages which versions the gateway refuses, because of a purge or a rule.
package refusal

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	timeout     = 3 * time.Second
	concurrency = 8
)

// Purges is implemented by *purge.Set.
type Purges interface {
	// CheckModule returns an error for a purged version or, if the version is empty, a purged module.
	CheckModule(module.Version) error
	// Named returns the modules and versions that are purged by name.
	Named() []module.Version
}

// Checker looks up refusals. It contacts no upstream, and records nothing.
type Checker struct {
	Purges Purges
	// Decide evaluates the rules.
	Decide func(context.Context, engine.Query) ([]policy.Decision, error)
}

// Refusal says why a version cannot be downloaded.
type Refusal struct {
	Purged bool // or else a rule denies it
	Text   string
}

// Label returns the text of the badge.
func (r *Refusal) Label() string {
	if r.Purged {
		return "Purged"
	}
	return "Blocked"
}

// OfPurge returns the refusal for the error of a purged file, or nil if err is nil.
func OfPurge(err error) *Refusal {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*cacheapi.Error](err); ok && e.Text != "" {
		return &Refusal{Purged: true, Text: page.Sentence(e.Text)}
	}
	return &Refusal{Purged: true, Text: "An operator removed it from the cache."}
}

// Purge returns the refusal of a purged module or version, or nil.
func (c Checker) Purge(m module.Version) *Refusal { return OfPurge(c.Purges.CheckModule(m)) }

// Check returns nil unless m is known to be refused, and the context's viewer may read it.
func (c Checker) Check(ctx context.Context, m module.Version) *Refusal {
	if !viewer.FromContext(ctx).CanRead(m.Path) {
		return nil
	}
	if r := c.Purge(m); r != nil || module.Check(m.Path, m.Version) != nil {
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	decisions, err := c.Decide(ctx, engine.Query{Path: m.Path, Versions: []string{m.Version}, CachedOnly: true})
	if err != nil || !decisions[0].Denied || IsUndecided(decisions[0]) {
		return nil
	}
	return &Refusal{Text: decisions[0].Message(m)}
}

// IsUndecided reports whether a download would look up an age that is still unknown, and might then succeed.
func IsUndecided(d policy.Decision) bool {
	return d.Denied && d.Kind == policy.MinAge && d.Until.IsZero()
}

// CheckAll is like Check for a list. The result has only the refused versions.
func (c Checker) CheckAll(ctx context.Context, versions []module.Version) map[module.Version]*Refusal {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	refused := map[module.Version]*Refusal{}
	work.Each(ctx, concurrency, versions, func(m module.Version) {
		if r := c.Check(ctx, m); r != nil {
			mu.Lock()
			defer mu.Unlock()
			refused[m] = r
		}
	})
	return refused
}
