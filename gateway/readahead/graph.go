package readahead

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modgraph"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// manyMods go.mod files in a run are a module graph that is being read.
	minRoots = 32
	// maxDepth is how far requirements of requirements are followed while only their newest
	// versions count.
	maxDepth  = 2
	maxRecent = 64
	largeZip  = 16 << 20 // bytes that any module may have
)

// graph is the module graph as a go command reads it: first the go.mod of all that the main module
// requires, its roots, in the order of their paths, then those that modules from before go 1.17
// lead to.
type graph struct {
	mods        int // that were asked for
	pending     int // that are not answered yet
	concurrency int // how many were asked for at a time
	roots       []module.Version
	recent      []string // paths of the last ones
	pastRoots   bool     // the roots are over
	mixed       bool     // several go commands seem to share the run

	selected versions                // by the go.mod files that were asked for
	newest   versions                // by these and by those that were fetched ahead
	unpruned map[module.Version]bool // whose requirements are all read, see modgraph
}

// askMod follows the graph.
func (c *run) observeMod(m module.Version) {
	g := &c.graph
	if c.requested[nameOf(m, target.Zip)] {
		c.build.pairs++
		return
	}
	if c.infos.requests > 0 { // another go command
		pending := g.pending
		c.graph, c.infos = graph{pending: pending}, infos{pending: c.infos.pending, lists: c.infos.lists}
	}
	g.mods++
	g.concurrency = max(g.concurrency, g.pending)
	if m.Path < g.passed() {
		g.pastRoots = g.pastRoots || g.unpruned[m]
		g.mixed = g.mixed || !g.unpruned[m]
	}
	g.recent = append(g.recent[max(0, len(g.recent)-maxRecent):], m.Path)
	g.selected.update(m)
	g.newest.update(m)
	if !g.pastRoots && len(g.roots) < maxNames {
		g.roots = append(g.roots, m)
		c.predictRootFiles()
	}
}

// expectRest expects the other files of the roots, once these are many.
func (c *run) predictRootFiles() {
	roots := c.graph.roots
	switch n := len(roots); {
	case n < minRoots:
		return
	case n > minRoots:
		roots = roots[n-1:]
	}
	for _, m := range roots {
		c.predict(m, target.Info, deferredInfo, 0)
		c.speculate(m, largeZip)
	}
}

// read predicts from a go.mod. sure tells that the go command reads it for its graph: then it reads
// the requirements that modgraph.Next names. Of the others it reads only those that the main
// module requires as well, mostly in a newer version.
func (c *run) predictFromMod(m module.Version, text []byte, depth int, certain bool) {
	mod, err := modgraph.Parse(text)
	switch {
	case err != nil:
		return
	case c.graph.mods == 0:
		c.vote(m, mod.Require)
		return
	}
	if certain {
		for _, req := range mod.Require {
			c.graph.selected.update(req)
		}
		if next := mod.Next(c.graph.unpruned[m]); len(next) > 0 {
			c.predictUnpruned(next)
			return
		}
	}
	if depth >= maxDepth || c.graph.pastRoots {
		return
	}
	for _, req := range mod.Require {
		if c.graph.newest.update(req) {
			c.predict(req, target.Mod, tentativeMod, depth+1)
		}
	}
}

// follow expects the go.mod files that a go command reads next.
func (c *run) predictUnpruned(next []module.Version) {
	g := &c.graph
	if g.unpruned == nil {
		g.unpruned = make(map[module.Version]bool)
	}
	for _, req := range next {
		if !g.unpruned[req] && len(g.unpruned) < maxNames {
			g.unpruned[req] = true
			c.predict(req, target.Mod, likelyFile, 0)
		}
	}
}

// isLate reports whether the go.mod of a module that the main module may require is out of date: a
// newer version is known, or the go command has passed its place.
func (g *graph) isObsolete(t target.Target) bool {
	return g.pastRoots || g.newest[t.Path] != t.Version || !g.mixed && t.Path < g.passed()
}

// passed returns a path that the go command has passed. Requests side by side overtake each other.
func (g *graph) passed() string {
	if len(g.recent) <= g.concurrency {
		return ""
	}
	return g.recent[len(g.recent)-1-g.concurrency]
}
