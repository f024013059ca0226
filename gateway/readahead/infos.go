package readahead

import (
	"maps"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// minInfos is the number of .info requests needed to recognize a pattern. If they are sequential,
// zips are predicted; if they are concurrent, more .info files are.
const minInfos = 8

// infos tracks a client's .info requests. "go mod download" sends them sequentially and then
// requests the zips. "go list -m all" and update bots send them concurrently and need no zips.
type infos struct {
	requests     int
	pending      int    // requests in progress
	conn         uint64 // connection of the last request
	concurrent   bool   // requests have overlapped or used different connections
	predictedAll bool   // the .info files of the whole graph have been predicted

	zipCandidates []module.Version    // versions whose zip may be requested next
	lists         map[string]*listing // requested version lists, by module path
}

// listing is a served version list and the number of later .info requests for its module.
type listing struct {
	text     []byte
	requests int
}

const maxLists = 256

func (c *run) observeInfo(m module.Version, conn uint64) {
	i := &c.infos
	i.requests++
	overlaps := i.pending > 1
	changedConn := i.requests > 1 && conn != i.conn
	i.concurrent = i.concurrent || overlaps || changedConn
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

// predictSelected predicts the .info of each selected version whose path sorts after m's.
func (c *run) predictSelected(m module.Version) {
	for _, path := range slices.Sorted(maps.Keys(c.graph.selected)) {
		if path > m.Path {
			c.predict(module.Version{Path: path, Version: c.graph.selected[path]}, target.Info, likelyFile, 0)
		}
	}
}

// predictVersions predicts the .info of all listed versions on a module's second .info request.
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

// recordInfo adds m to zipCandidates if it is the selected version and its zip was not requested
// yet. Once the client looks like "go mod download", it predicts the zips of all candidates.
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
