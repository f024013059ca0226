package readahead

import (
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

const (
	maxHistory   = 1 << 16 // limit on the total number of steps in all traces
	maxPositions = 32      // limit on the traces indexed for one path; the most recent are kept
	maxPathLen   = 256     // longer paths are not remembered
)

// step is a request for the version list of a path.
type step struct {
	path    string
	private bool // the path was private at the time of the request
}

func byPath(a, b step) int { return strings.Compare(a.path, b.path) }

// trace is a sequence of list requests that a client may repeat. It is immutable.
type trace struct {
	steps       []step
	pathLookups bool   // the steps are path lookups that found no module
	digest      uint64 // identifies the set of paths and whether they are sorted; the exact order varies between runs
}

func newTrace(steps []step, pathLookups bool) *trace {
	t := &trace{steps: steps, pathLookups: pathLookups}
	for _, s := range steps {
		t.digest += xxhash.Sum64String(s.path)
	}
	if slices.IsSortedFunc(steps, byPath) {
		t.digest++
	}
	return t
}

// position is one step of a trace.
type position struct {
	*trace

	index int
}

// following returns up to n steps after p.
func (p position) following(n int) []step {
	rest := p.steps[p.index+1:]
	return rest[:min(n, len(rest))]
}

// history holds the traces of all clients' recent checks for updates.
type history struct {
	traces    []*trace              // oldest first
	positions map[string][]position // by path, oldest first
	steps     int
}

// add remembers t in place of an earlier trace with the same digest, and drops the oldest traces beyond maxHistory.
func (h *history) add(t *trace) {
	if len(t.steps) <= minEvidence {
		return
	}
	if i := slices.IndexFunc(h.traces, func(old *trace) bool { return old.digest == t.digest }); i >= 0 {
		h.remove(i)
	}
	if h.positions == nil {
		h.positions = make(map[string][]position)
	}
	for i, s := range t.steps {
		all := append(h.positions[s.path], position{t, i})
		h.positions[s.path] = slices.Delete(all, 0, max(0, len(all)-maxPositions))
	}
	h.traces = append(h.traces, t)
	for h.steps += len(t.steps); h.steps > maxHistory; {
		h.remove(0)
	}
}

func (h *history) remove(i int) {
	t := h.traces[i]
	for _, s := range t.steps {
		h.positions[s.path] = slices.DeleteFunc(h.positions[s.path], func(p position) bool { return p.trace == t })
		if len(h.positions[s.path]) == 0 {
			delete(h.positions, s.path)
		}
	}
	h.traces = slices.Delete(h.traces, i, i+1)
	h.steps -= len(t.steps)
}

// last returns the most recent request for path.
func (h *history) last(path string) (_ step, ok bool) {
	all := h.positions[path]
	if len(all) == 0 {
		return step{}, false
	}
	p := all[len(all)-1]
	return p.steps[p.index], true
}
