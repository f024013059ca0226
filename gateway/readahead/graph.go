package readahead

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modgraph"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// manyMods go.mod files in a run are a module graph that is being read.
	manyMods = 32
	// maxDepth is how far requirements of requirements are followed while only their newest
	// versions count.
	maxDepth = 2
	maxWide  = 64
	largeZip = 16 << 20 // bytes that any module may have
)

// graph is the module graph as a go command reads it: first the go.mod of all that the main module
// requires, its roots, in the order of their paths, then those that modules from before go 1.17
// lead to.
type graph struct {
	mods  int // that were asked for
	open  int // that are not answered yet
	wide  int // how many were asked for at a time
	roots []module.Version
	last  []string // paths of the last ones
	deep  bool     // the roots are over
	mixed bool     // several go commands seem to share the run

	selected versions                // by the go.mod files that were asked for
	newest   versions                // by these and by those that were fetched ahead
	whole    map[module.Version]bool // whose requirements are all read, see modgraph
}

// askMod follows the graph.
func (c *run) askMod(m module.Version) {
	g := &c.graph
	if c.asked[nameOf(m, target.Zip)] {
		c.build.pairs++
		return
	}
	if c.infos.asked > 0 { // another go command
		open := g.open
		c.graph, c.infos = graph{open: open}, infos{open: c.infos.open, lists: c.infos.lists}
	}
	g.mods++
	g.wide = max(g.wide, g.open)
	if m.Path < g.passed() {
		g.deep = g.deep || g.whole[m]
		g.mixed = g.mixed || !g.whole[m]
	}
	g.last = append(g.last[max(0, len(g.last)-maxWide):], m.Path)
	g.selected.learn(m)
	g.newest.learn(m)
	if !g.deep && len(g.roots) < maxNames {
		g.roots = append(g.roots, m)
		c.expectRest()
	}
}

// expectRest expects the other files of the roots, once these are many.
func (c *run) expectRest() {
	roots := c.graph.roots
	switch n := len(roots); {
	case n < manyMods:
		return
	case n > manyMods:
		roots = roots[n-1:]
	}
	for _, m := range roots {
		c.expect(m, target.Info, later, 0)
		c.gamble(m, largeZip)
	}
}

// read predicts from a go.mod. sure tells that the go command reads it for its graph: then it reads
// the requirements that modgraph.Next names. Of the others it reads only those that the main
// module requires as well, mostly in a newer version.
func (c *run) read(m module.Version, text []byte, depth int, sure bool) {
	mod, err := modgraph.Parse(text)
	switch {
	case err != nil:
		return
	case c.graph.mods == 0:
		c.vote(m, mod.Require)
		return
	}
	if sure {
		for _, need := range mod.Require {
			c.graph.selected.learn(need)
		}
		if next := mod.Next(c.graph.whole[m]); len(next) > 0 {
			c.follow(next)
			return
		}
	}
	if depth >= maxDepth || c.graph.deep {
		return
	}
	for _, need := range mod.Require {
		if c.graph.newest.learn(need) {
			c.expect(need, target.Mod, perhaps, depth+1)
		}
	}
}

// follow expects the go.mod files that a go command reads next.
func (c *run) follow(next []module.Version) {
	g := &c.graph
	if g.whole == nil {
		g.whole = make(map[module.Version]bool)
	}
	for _, need := range next {
		if !g.whole[need] && len(g.whole) < maxNames {
			g.whole[need] = true
			c.expect(need, target.Mod, soon, 0)
		}
	}
}

// isLate reports whether the go.mod of a module that the main module may require is out of date: a
// newer version is known, or the go command has passed its place.
func (g *graph) isLate(t target.Target) bool {
	return g.deep || g.newest[t.Path] != t.Version || !g.mixed && t.Path < g.passed()
}

// passed returns a path that the go command has passed. Requests side by side overtake each other.
func (g *graph) passed() string {
	if len(g.last) <= g.wide {
		return ""
	}
	return g.last[len(g.last)-1-g.wide]
}
