package readahead

import (
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// minEvidence is how many unrelated paths show that a client is checking more than one module.
	minEvidence = 3
	// maxContext is how many steps of a trace are compared with the client's requests.
	maxContext = 64
	// missPenalty is subtracted from a trace's score for each step that the client has not requested.
	// A requested step adds 1, so the score is positive only if more than four steps in five match.
	missPenalty = 4
	// minLead is how far a trace must score below the best one for updates.next to ignore it.
	minLead = 12
	// A match predicts about stepsPerMatch further steps per point of its score, up to maxLookahead.
	stepsPerMatch, maxLookahead = 3, 48
	// matchesPerStep is the score needed for each predicted step while lists are over their waste budget.
	matchesPerStep = 7
	// listLifetime is how long a list stays fresh.
	listLifetime = time.Minute
	// reloadInterval is the minimum time between loads of the build list in a long check.
	reloadInterval = 5 * time.Second
)

// outcome is the kind of response to a list request.
type outcome uint8

const (
	unknown outcome = iota // pending or failed
	found
	absent
	numOutcomes
)

// listRequest is a client's first request for a list.
type listRequest struct {
	step

	at      time.Time
	outcome outcome
}

// updates tracks one check for updates, in which a client requests the lists of many modules. "go list -m -u all"
// requests them in path order. "go get -u" follows the imports, and sends a path lookup for each prefix of each package path.
type updates struct {
	order    []*listRequest
	requests map[string]*listRequest // by path
	outcomes [numOutcomes]int

	parents map[string]bool // the prefixes of the requested paths
	leaves  int             // the requested paths that are not such prefixes

	predicted map[string]bool
	buildList *trace    // see Reader.loadBuildList
	loaded    time.Time // when the last load of buildList began
	latest    latestFiles
}

func newUpdates() *updates {
	return &updates{requests: make(map[string]*listRequest), parents: make(map[string]bool), predicted: make(map[string]bool)}
}

// isChecking reports whether the client has requested the list of path among those of other modules.
func (u *updates) isChecking(path string) bool {
	return u.leaves >= minEvidence && u.requests[path] != nil
}

// isRepeat reports whether the list of path is still fresh from an earlier request, such as by another client at the same address.
func (u *updates) isRepeat(path string) bool {
	earlier := u.requests[path]
	return earlier != nil && time.Since(earlier.at) < listLifetime
}

func (u *updates) age() time.Duration {
	if len(u.order) == 0 {
		return 0
	}
	return time.Since(u.order[0].at)
}

// needsReload reports whether a request for path may come from a command that began after the build list was loaded.
func (u *updates) needsReload(path string) bool {
	_, known := slices.BinarySearchFunc(u.buildList.steps, step{path: path}, byPath)
	return !known && u.age() >= staleAfter && time.Since(u.loaded) >= reloadInterval
}

func (u *updates) names() int { return len(u.requests) + len(u.parents) + len(u.predicted) }

func (u *updates) add(s step) {
	request := &listRequest{step: s, at: time.Now()}
	u.order = append(u.order, request)
	u.requests[s.path] = request
	if !u.parents[s.path] {
		u.leaves++
	}
	for parent := range pkgpath.Parents(s.path) {
		if !u.parents[parent] && u.requests[parent] != nil {
			u.leaves--
		}
		u.parents[parent] = true
	}
}

func (u *updates) setOutcome(path string, o outcome) {
	if request := u.requests[path]; request != nil && request.outcome == unknown {
		request.outcome = o
		u.outcomes[o]++
	}
}

// score rates how closely the client has followed the trace up to p. It looks back no further than the client's own
// requests, because a run does not see the memory hits before its first miss.
func (u *updates) score(p position) (score int) {
	otherKind := u.outcomes[absent]
	if p.pathLookups {
		otherKind = u.outcomes[found]
	}
	steps := p.steps[:p.index+1]
	for _, s := range steps[max(0, len(steps)-min(len(u.order)-otherKind, maxContext)):] {
		if u.requests[s.path] != nil {
			score++
		} else {
			score -= missPenalty
		}
	}
	return score
}

// next returns the steps that follow in the trace that matches best. If others match almost as well, as those of
// projects with common dependencies do, it returns only the steps on which they agree.
func (u *updates) next(candidates []position, overBudget bool) []step {
	scores := sliceutil.Map(candidates, u.score)
	if len(scores) == 0 || slices.Max(scores) < minEvidence {
		return nil
	}
	top := slices.Max(scores)
	// Discount the first minEvidence modules: a command that updates only those starts with the same requests.
	n := min(top*stepsPerMatch*max(0, u.leaves-minEvidence)/max(1, u.leaves), maxLookahead)
	if overBudget {
		n = min(n, top/matchesPerStep)
	}
	steps := sliceutil.Filter(candidates[slices.Index(scores, top)].following(n), func(s step) bool { return !u.predicted[s.path] })
	for i, rival := range candidates {
		if scores[i] > max(0, top-minLead) {
			steps = slices.DeleteFunc(steps, func(s step) bool { return !slices.Contains(rival.following(2*n), s) })
		}
	}
	return steps
}

// observeList records a request for the list of path, and predicts the next ones. r.mu must be held.
func (r *Reader) observeList(c *run, path string) {
	if len(path) > maxPathLen || c.updates.isRepeat(path) {
		return
	}
	if c.updates.requests[path] != nil || c.updates.names() >= maxNames || c.updates.age() >= maxRunAge {
		r.endUpdates(c)
	}
	u := c.updates
	u.add(step{strings.Clone(path), r.cfg.IsPrivate(path)}) // clone path, or the history would keep the whole request name in memory
	if u.leaves < minEvidence {
		return
	}
	if u.buildList == nil {
		r.loadBuildList(c, u.order[0].at)
	} else if u.needsReload(path) {
		r.loadBuildList(c, time.Now())
	}
	r.predictLists(c, path)
}

// predictLists predicts the lists that follow that of path. r.mu must be held.
func (r *Reader) predictLists(c *run, path string) {
	u, earlier := c.updates, r.history.positions[path]
	overBudget := r.lists.overBudget(time.Now())
	steps := u.next(earlier, overBudget)
	if i, ok := slices.BinarySearchFunc(u.buildList.steps, step{path: path}, byPath); ok {
		// Prefer the client's own build list, unless a trace in the history has a higher score.
		own := position{u.buildList, i}
		if score := u.score(own); !slices.ContainsFunc(earlier, func(p position) bool { return u.score(p) > score }) {
			steps = u.next([]position{own}, overBudget)
		}
	}
	isPathLookup := slices.ContainsFunc(earlier, func(p position) bool { return p.pathLookups })
	for _, s := range steps {
		r.predictList(c, s)
		for parent := range pkgpath.Parents(s.path) {
			if known, ok := r.history.last(parent); ok && isPathLookup {
				r.predictList(c, known)
			}
		}
	}
}

func (r *Reader) predictList(c *run, s step) {
	becamePublic := func() bool { return s.private && !r.cfg.IsPrivate(s.path) }
	if c.updates.predicted[s.path] || becamePublic() { // a name that was private must not reach a public host
		return
	}
	c.updates.predicted[s.path] = true
	c.predictDocument(s.path, target.List)
}

// endUpdates moves the client's list requests to the history. Path lookups that found no module form a separate
// trace, so that they are not prefetched for a command that sends none. r.mu must be held.
func (r *Reader) endUpdates(c *run) {
	var steps [numOutcomes][]step
	for _, request := range c.updates.order {
		steps[request.outcome] = append(steps[request.outcome], request.step)
	}
	if c.updates.leaves >= minEvidence && len(steps[found]) > 0 {
		if len(steps[absent]) > 0 { // this was "go get -u"; "go list -m -u all" would request its modules in path order
			r.history.add(newTrace(slices.SortedFunc(slices.Values(steps[found]), byPath), false))
		}
		r.history.add(newTrace(steps[found], false))
		r.history.add(newTrace(steps[absent], true))
	}
	c.updates = newUpdates()
	c.queues[likelyList] = nil
	c.windows[likelyList] = initialWindows[likelyList]
}
