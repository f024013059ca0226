package readahead

import (
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// maxNames is how many names each part of the evidence has at most.
const maxNames = 1 << 13

// run is what one client asks for, and what follows from it.
type run struct {
	predictions

	lastRequest time.Time // last
	pausedUntil time.Time // until then
	fetching    int

	graph graph
	infos infos
	build build
}

func newRun() *run { return &run{predictions: newPredictions()} }

// ask takes the evidence of a request.
func (c *run) observeRequest(t target.Target, conn uint64) {
	c.lastRequest = time.Now()
	repeated := c.requested[t.String()] // by another client behind the same address, which tells nothing new
	if len(c.requested) < maxNames {
		c.requested[t.String()] = true
	}
	switch t.Kind {
	case target.Mod:
		if c.graph.pending++; !repeated {
			c.observeMod(t.Module())
		}
	case target.Info:
		if c.infos.pending++; !repeated {
			c.observeInfo(t.Module(), conn)
		}
	case target.Zip:
		if !repeated {
			c.observeZip(t.Module())
		}
	}
}

// answer takes the evidence of an answer; text is nil for a zip and for an error.
func (c *run) observeResponse(t target.Target, text []byte) {
	switch t.Kind {
	case target.Mod:
		c.graph.pending--
		c.predictFromMod(t.Module(), text, 0, true)
	case target.Info:
		c.infos.pending--
		if len(text) > 0 {
			c.recordInfo(t.Module())
		}
	case target.List:
		c.recordList(t.Path, text)
	}
}

// brought takes what was fetched ahead.
func (c *run) observePrefetch(p prediction, obj Object) {
	if !obj.Fetched { // the cluster had it
		c.windows[p.class].size++
	}
	if p.target.Kind == target.Mod {
		c.predictFromMod(p.target.Module(), obj.Text, p.depth, p.class == likelyFile)
	}
}

// refused rests when nodes have too much to do, or no room.
func (c *run) observeError(err error) {
	if !cache.ReasonOf(err).Absent() {
		c.pausedUntil = time.Now().Add(backoff)
	}
}

// names is how much the run remembers.
func (c *run) names() int {
	return len(c.requested) + len(c.graph.selected) + len(c.graph.newest) + len(c.graph.unpruned) + len(c.build.votes) + len(c.build.voters)
}

// versions are the newest known ones of modules, by path.
type versions map[string]string

// learn reports whether m is newer than what was known of its module.
func (v *versions) update(m module.Version) bool {
	known, ok := (*v)[m.Path]
	if ok && semver.Compare(m.Version, known) <= 0 || !ok && len(*v) >= maxNames {
		return false
	}
	if *v == nil {
		*v = make(versions)
	}
	(*v)[m.Path] = m.Version
	return true
}
