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
	line

	used     time.Time // last
	resting  time.Time // until then
	fetching int

	graph graph
	infos infos
	build build
}

func newRun() *run { return &run{line: newLine()} }

// ask takes the evidence of a request.
func (c *run) ask(t target.Target, conn uint64) {
	c.used = time.Now()
	again := c.asked[t.String()] // by another client behind the same address, which tells nothing new
	if len(c.asked) < maxNames {
		c.asked[t.String()] = true
	}
	switch t.Kind {
	case target.Mod:
		if c.graph.open++; !again {
			c.askMod(t.Module())
		}
	case target.Info:
		if c.infos.open++; !again {
			c.askInfo(t.Module(), conn)
		}
	case target.Zip:
		if !again {
			c.askZip(t.Module())
		}
	}
}

// answer takes the evidence of an answer; text is nil for a zip and for an error.
func (c *run) answer(t target.Target, text []byte) {
	switch t.Kind {
	case target.Mod:
		c.graph.open--
		c.read(t.Module(), text, 0, true)
	case target.Info:
		c.infos.open--
		if len(text) > 0 {
			c.answerInfo(t.Module())
		}
	case target.List:
		c.answerList(t.Path, text)
	}
}

// brought takes what was fetched ahead.
func (c *run) brought(g guess, obj Object) {
	if !obj.Fetched { // the cluster had it
		c.windows[g.class].size++
	}
	if g.target.Kind == target.Mod {
		c.read(g.target.Module(), obj.Text, g.depth, g.class == soon)
	}
}

// refused rests when nodes have too much to do, or no room.
func (c *run) refused(err error) {
	if !cache.ReasonOf(err).Absent() {
		c.resting = time.Now().Add(rest)
	}
}

// names is how much the run remembers.
func (c *run) names() int {
	return len(c.asked) + len(c.graph.selected) + len(c.graph.newest) + len(c.graph.whole) + len(c.build.votes) + len(c.build.voters)
}

// versions are the newest known ones of modules, by path.
type versions map[string]string

// learn reports whether m is newer than what was known of its module.
func (v *versions) learn(m module.Version) bool {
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
