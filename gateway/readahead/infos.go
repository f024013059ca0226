package readahead

import (
	"maps"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// fewInfos show what will follow: zips when they come one after the other, else more of them.
const minInfos = 8

// infos are the .info of a run. go mod download asks for them one after the other, and then for the
// zips. go list -m all and update bots ask for several at a time, and want no zips.
type infos struct {
	requests     int
	pending      int    // that are not answered yet
	conn         uint64 // of the last one
	concurrent   bool   // at a time
	predictedAll bool   // those of the whole graph are expected

	zipCandidates []module.Version    // whose zip may follow
	lists         map[string]*listing // that were asked for, by module
}

// listing is a list of versions, and how often one of them was asked for since.
type listing struct {
	text     []byte
	requests int
}

const maxLists = 256

func (c *run) observeInfo(m module.Version, conn uint64) {
	i := &c.infos
	i.requests++
	i.concurrent = i.concurrent || i.pending > 1 || i.requests > 1 && conn != i.conn
	i.conn = conn
	if list := i.lists[m.Path]; list != nil {
		c.predictVersions(m.Path, list)
	}
	switch {
	case i.concurrent && i.requests >= minInfos && !i.predictedAll:
		i.predictedAll = true
		c.queues[speculativeZip] = nil
		c.predictSelected(m)
	case i.requests == 1:
		for _, root := range c.graph.roots {
			c.predict(root, target.Info, likelyFile, 0)
		}
	}
}

// expectSelected expects the .info of all modules in the graph from m on, in the order in which go
// list -m all wants them.
func (c *run) predictSelected(m module.Version) {
	for _, path := range slices.Sorted(maps.Keys(c.graph.selected)) {
		if path > m.Path {
			c.predict(module.Version{Path: path, Version: c.graph.selected[path]}, target.Info, likelyFile, 0)
		}
	}
}

// expectVersions expects the .info of all versions in a list, once a second one is asked for.
func (c *run) predictVersions(path string, l *listing) {
	if l.requests++; l.requests != 2 {
		return
	}
	for version := range target.Versions(l.text) {
		c.predict(module.Version{Path: path, Version: version}, target.Info, likelyFile, 0)
	}
	l.text = nil
}

func (c *run) recordList(path string, text []byte) {
	i := &c.infos
	if i.lists == nil || len(i.lists) >= maxLists {
		i.lists = make(map[string]*listing)
	}
	i.lists[path] = &listing{text: text}
}

// answerInfo expects the zip once it is clear that zips follow.
func (c *run) recordInfo(m module.Version) {
	i := &c.infos
	if c.requested[nameOf(m, target.Zip)] || c.graph.selected[m.Path] != m.Version || len(i.zipCandidates) >= maxNames {
		return
	}
	i.zipCandidates = append(i.zipCandidates, m)
	if c.graph.concurrency > 1 && !i.concurrent && i.requests >= minInfos {
		c.predictZips()
	}
}

func (c *run) predictZips() {
	for _, m := range c.infos.zipCandidates {
		c.predict(m, target.Zip, likelyZip, 0)
	}
	c.infos.zipCandidates = nil
}
