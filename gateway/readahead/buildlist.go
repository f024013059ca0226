package readahead

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/modules/modgraph"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	maxModReads     = 1 << 14
	modReadLifetime = 10 * time.Minute // how long a go.mod that a client has read predicts its list requests
)

// modReads is a ring buffer of all clients' recent go.mod requests. Most are memory hits, which start no run.
type modReads struct {
	mu    sync.Mutex
	reads []modRead
	next  int // the oldest read, once the buffer is full
}

type modRead struct {
	client  uint64
	name    string
	private bool
	at      time.Time
}

// NoteMod records that a client has requested the go.mod t at the given time. It predicts nothing
// unless the client goes on to check for updates, so it is cheap enough for memory hits.
func (r *Reader) NoteMod(client Client, t target.Target, private bool, at time.Time) {
	if r == nil || len(t.String()) > maxPathLen {
		return
	}
	m := &r.modReads
	read := modRead{client.ID, t.String(), private, at}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.reads) < maxModReads {
		m.reads = append(m.reads, read)
		return
	}
	m.reads[m.next] = read
	m.next = (m.next + 1) % maxModReads
}

// of returns the names of the files that a client has read shortly before the given time, and whether each was private.
func (m *modReads) of(client uint64, before time.Time) map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	names := make(map[string]bool)
	for _, read := range m.reads {
		if read.client == client && !read.at.After(before) && before.Sub(read.at) < modReadLifetime {
			names[read.name] = read.private
		}
	}
	return names
}

// loadBuildList derives a trace from the go.mod files that the client read before the given time.
// It parses them in the background. r.mu must be held.
func (r *Reader) loadBuildList(c *run, before time.Time) {
	u := c.updates
	u.buildList = new(trace)
	u.loaded = time.Now()
	if r.closed {
		return
	}
	r.fetches.Go(func() {
		steps := r.modulesIn(r.modReads.of(c.client.ID, before))
		r.mu.Lock()
		defer r.mu.Unlock()
		if c.updates == u {
			u.buildList = &trace{steps: steps}
			r.predictLists(c, u.order[len(u.order)-1].path)
			r.startFetches(c)
		}
	})
}

// modulesIn returns the modules of the named go.mod files and their requirements, in the order of "go list -m all".
func (r *Reader) modulesIn(names map[string]bool) []step {
	modules := make(map[step]bool)
	for name, private := range names {
		t, err := target.Parse(name)
		if err != nil || len(modules) >= maxNames {
			continue
		}
		modules[step{t.Path, private}] = true
		mod, _ := modgraph.Parse(r.cfg.Cached(t)) // an evicted or invalid file has no requirements
		for _, req := range mod.Require[:min(len(mod.Require), maxNames)] {
			// A private go.mod can name modules that only the client knows to be private.
			s := step{strings.Clone(req.Path), r.cfg.IsPrivate(req.Path)}
			mayLeak := private && !s.private
			if !mayLeak && len(s.path) <= maxPathLen {
				modules[s] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(modules), byPath)
}
