package gateway

import (
	"context"
	"net/http"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// Nodes store a module's list and its latest go.mod with the first zip, so that go install works in an outage.
// Under rules, that also takes the facts about the listed versions and the go.mod of the latest allowed one.
// Only a gateway knows the rules, so it requests those after a download.

const (
	// completionDelay leaves the nodes time to store the list.
	completionDelay = 15 * time.Second
	// completionInterval is the time between completions of one module, whose versions keep aging.
	completionInterval = 6 * time.Hour
	completionTimeout  = 5 * time.Minute
	maxCompletions     = 16384
)

// filteredModule is a module as the clients with one minimum age see it.
type filteredModule struct {
	path   string
	minAge time.Duration
}

// completions is the queue of the modules to complete, one at a time.
type completions struct {
	ctx    context.Context //nolint:containedctx // ends when the gateway is closed
	cancel context.CancelFunc
	queued *lru.Cache[filteredModule, time.Time]

	mu      sync.Mutex
	pending []filteredModule // the first is in progress
}

func newCompletions() *completions {
	c := new(completions)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.queued, _ = lru.New[filteredModule, time.Time](maxCompletions)
	return c
}

// queueCompletion schedules complete if x has downloaded a zip whose list is filtered.
func (g *Gateway) queueCompletion(x *exchange, res resource) {
	isDownload := x.target.Kind == target.Zip && x.status == http.StatusOK && res.mode == cacheapi.AllowFill
	if !isDownload || g.cfg.Policy == nil || !g.filters(target.Target{Kind: target.List, Path: x.target.Path}, res) {
		return
	}
	c, m := g.completions, filteredModule{x.target.Path, res.minAge}
	if last, _ := c.queued.Peek(m); time.Since(last) < completionInterval {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pending) == maxCompletions {
		return
	}
	c.queued.Add(m, time.Now())
	if c.pending = append(c.pending, m); len(c.pending) == 1 {
		time.AfterFunc(completionDelay, func() { g.runCompletions(m) })
	}
}

// runCompletions completes m, which is first in the queue, and schedules the next.
func (g *Gateway) runCompletions(m filteredModule) {
	c := g.completions
	if c.ctx.Err() != nil {
		return
	}
	if err := g.complete(c.ctx, m); err != nil {
		g.log.DebugContext(c.ctx, "cannot prepare a filtered list for an outage", "module", m.path, "err", err)
		c.queued.Remove(m) // the next download repeats it
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending = c.pending[1:]; len(c.pending) > 0 {
		next := c.pending[0]
		queued, _ := c.queued.Peek(next)
		time.AfterFunc(completionDelay-time.Since(queued), func() { g.runCompletions(next) })
	}
}

// complete filters the stored list of m, and requests the small files of the latest version that remains.
func (g *Gateway) complete(ctx context.Context, m filteredModule) (err error) {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	defer work.Recover(ctx, g.log, "filtering a list", &err)
	s, hidesVersions := g.newSelection(ctx, m.path, resource{minAge: m.minAge}), false
	latest, err := resolve.Consulted(m.path, func(t target.Target) ([]byte, error) {
		obj, err := g.cfg.Cache.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.OnlyIfCached})
		body, err := cacheapi.ReadAtMost(obj, err, maxFiltered)
		if err != nil || t.Kind != target.List {
			return body, err
		}
		allowed, err := s.List(body)
		hidesVersions = len(allowed) < len(body)
		return allowed, err
	})
	if !hidesVersions {
		return err
	}
	for _, version := range latest {
		for _, kind := range []target.Kind{target.Info, target.Mod} {
			if _, err := g.readFile(ctx, module.Version{Path: m.path, Version: version}, kind, cacheapi.AllowFill); err != nil {
				return err
			}
		}
	}
	return err
}
