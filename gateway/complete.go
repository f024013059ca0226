package gateway

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// Rules can hide the latest version, so go install in an outage also needs the ages down to the newest allowed version,
// and its go.mod. Only a gateway knows the rules, so it has the nodes fetch those after a download.

const (
	// completionInterval is the time between completions of one module, whose versions keep aging.
	completionInterval = 6 * time.Hour
	maxCompleted       = 16384
)

func (g *Gateway) startCompletions() {
	g.completed = lru.New[completion.Item, time.Time](maxCompleted)
	g.completions = completion.NewQueue(completion.Config{
		Holdings: func(item completion.Item) completion.Holdings { return filteredModule{g, item.MinAge} },
		Fetch: func(ctx context.Context, _ completion.Item, t target.Target) error {
			return cacheapi.Discard(g.cfg.Cache.Get(ctx, cacheapi.Request{Target: t, Purpose: purpose.Completion}))
		},
		Source: completion.ByHost(func(path string) bool { return g.isPrivate(target.Target{Path: path}) }),
		Done: func(_ context.Context, item completion.Item, err error) {
			if err != nil {
				g.completed.Remove(item) // the next download repeats it
			}
		},
		Log: g.log,
	})
}

// queueCompletion queues the module of x, if x has downloaded a zip whose list is filtered.
func (g *Gateway) queueCompletion(x *exchange, res resource) {
	isDownload := x.target.Kind == target.Zip && x.status == http.StatusOK && res.mode == cacheapi.AllowFill
	if !isDownload || g.cfg.Policy == nil || !g.filters(target.Target{Kind: target.List, Path: x.target.Path}, res) {
		return
	}
	list, _ := target.ForModule(x.target.Path, target.List) // the zip's path is valid
	item := completion.Item{Target: list, MinAge: res.minAge}
	if last, _ := g.completed.Peek(item); time.Since(last) >= completionInterval && g.completions.Add(item) {
		g.completed.Add(item, time.Now())
	}
}

// filteredModule implements completion.Holdings for the clients with one minimum age.
type filteredModule struct {
	g      *Gateway
	minAge time.Duration
}

// Has reports false, because the memory does not count. A request for a file that the nodes have costs the source nothing.
func (filteredModule) Has(context.Context, target.Target) bool { return false }

func (f filteredModule) Saved(ctx context.Context, t target.Target) ([]byte, error) {
	read := func(t target.Target) ([]byte, error) {
		obj, err := f.g.cfg.Cache.Get(ctx, cacheapi.Request{Target: t, Purpose: purpose.Completion})
		return cacheapi.ReadAtMost(obj, err, maxFiltered)
	}
	body, err := read(t)
	if err != nil {
		return nil, err
	}
	s := f.g.newSelection(ctx, t.Path, resource{minAge: f.minAge})
	s.Decide = func(versions []string) ([]policy.Decision, error) {
		return f.g.cfg.Policy.Decide(ctx, engine.Query{Path: t.Path, Versions: versions, MinAge: f.minAge, Purpose: purpose.Completion})
	}
	s.GoMod = func(version string) ([]byte, error) {
		mod, err := target.ForVersion(module.Version{Path: t.Path, Version: version}, target.Mod)
		if err != nil {
			return nil, nil //nolint:nilerr // the go command ignores an invalid version
		}
		return orUnreadable(read(mod))
	}
	if t.Kind == target.Latest {
		_, err := s.Decide([]string{target.VersionOf(body)})
		return body, err
	}
	return s.ListNewest(body, nil)
}
