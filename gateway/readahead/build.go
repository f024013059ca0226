package readahead

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

const (
	// enoughVotes modules that require the same version show that a build may want it.
	minVotes = 2
	smallZip = 1 << 20 // bytes that a module has which many require
	// fewPairs of a zip and its go.mod behind it are a build.
	minPairs = 2
)

// build is what is known of a build: it asks for a zip as soon as an import leads to it, then for its
// go.mod, and at the end for all .info. The main module requires what it wants, and is not known.
type build struct {
	pairs  int
	zips   []module.Version // that were asked for before their go.mod, while it is not clear that this is a build
	newest versions
	votes  map[module.Version]int  // modules whose zip was asked for and that require this one
	voters map[module.Version]bool // whose requirements are counted in votes
}

// askZip knows that more zips follow, and that a build wants the small files of each.
func (c *run) observeZip(m module.Version) {
	c.predictZips()
	b := &c.build
	if !c.requested[nameOf(m, target.Mod)] && len(b.zips) < maxNames {
		b.zips = append(b.zips, m)
	}
	if b.pairs < minPairs {
		return
	}
	for _, zip := range b.zips {
		c.predict(zip, target.Mod, likelyFile, 0)
		c.predict(zip, target.Info, deferredInfo, 0)
	}
	b.zips = nil
}

// vote takes the requirements of a module. What several of them require in the same version, the
// newest so far, is mostly what the main module wants as well.
// A module votes once, however often its go.mod is read.
func (c *run) vote(m module.Version, requires []module.Version) {
	b := &c.build
	if len(requires) == 0 || b.voters[m] || len(b.voters) >= maxNames {
		return
	}
	if b.votes == nil {
		b.votes, b.voters = make(map[module.Version]int), make(map[module.Version]bool)
	}
	b.voters[m] = true
	for _, req := range requires {
		b.newest.update(req)
		if len(b.votes) < maxNames {
			b.votes[req]++
		}
		if b.votes[req] == minVotes && b.pairs >= minPairs && b.newest[req.Path] == req.Version {
			c.speculate(req, smallZip)
		}
	}
}
