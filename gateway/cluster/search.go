package cluster

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/ring"
)

// Times of a search.
const (
	// persistence is how long all nodes may fail before the last resort is used, and
	// outageMemory how long it is then used without waiting again.
	persistence  = 2 * time.Second
	outageMemory = 10 * time.Second
	// elsewhereLimit is how long other nodes may take to offer a copy of what a coordinator
	// cannot give. Those that do not seem usable are asked then, and may take as long; if all are
	// near, likelyDead.
	elsewhereLimit = 2 * time.Second
	likelyDead     = 500 * time.Millisecond
	maxElsewhere   = 16 // nodes asked at once for it
)

// question is what is asked of the cluster.
type question struct {
	req    cache.Request
	resume *wire.Resume // go on there; nil = from the start
	fill   bool         // ask the coordinators at once
	copies bool         // ask only nodes that may hold one
	slow   bool         // the body may be read slowly
	spread int          // over how many ranks it may be read, as it is hot; 0 = the replicas
	avoid  string       // a node that has just failed is asked when no other is left
	known  string       // a node that has just answered is usable, whatever gossip says
}

// errExhausted says that all nodes were asked and none was of any use.
var errExhausted = errors.New("no node can serve the request")

// search is a question on its way through the cluster.
type search struct {
	*Cluster
	question

	atlas     atlas // the Cluster's, with question.known
	immutable bool
	bad       []string               // nodes that are of no use
	missing   []string               // those of them that did not respond
	heard     []string               // nodes that have not got the object
	last      error                  // of the last bad one
	busy      error                  // of the last one that was busy; nil = none was
	pays      bool                   // the next call is a retry of that
	checks    map[string]<-chan bool // health checks in flight, by node ID; each yields one answer
	silence   bool                   // a node was silent since all others were checked
}

func (c *Cluster) newSearch(q question) *search {
	s := &search{Cluster: c, question: q, atlas: c.atlas, immutable: q.req.Target.Kind.Immutable()}
	s.atlas.known = q.known
	if q.avoid != "" {
		s.bad, s.missing = []string{q.avoid}, []string{q.avoid}
	}
	return s
}

// errNoCopy says that no node has shown a copy.
var errNoCopy = errors.New("no node has a copy")

// findCopy asks the nodes that may hold a copy after a coordinator has said, in the
// middle of a fill, that upstream is of no use.
func (c *Cluster) findCopy(ctx context.Context, q question) (reply, error) {
	if view := c.cfg.View.View(); view != nil {
		if r, ok := c.newSearch(q).elsewhere(ctx, view, ring.OfTarget(q.req.Target)); ok {
			return r, nil
		}
	}
	return reply{}, errNoCopy
}

// find asks the cluster. Its errors are *cache.Error, or the context's; of
// findCopy any.
func (c *Cluster) find(ctx context.Context, q question) (reply, error) {
	if q.copies {
		return c.findCopy(ctx, q)
	}
	if err := c.meet(ctx); err != nil {
		return reply{}, err
	}
	c.budget.earn()
	w := c.newWaiter()
	defer w.done()
	patience := persistence
	if since := c.outage.Load(); q.avoid == "" && since != nil && w.start.Sub(*since) < outageMemory {
		patience = 0 // it is worth no more than one try
	}
	q.spread = c.fanouts.get(q.req.Target)
	s := c.newSearch(q)
	var failed error // of the last resort; nil = it was not tried
	for {
		r, err := s.round(ctx, &w)
		switch {
		case err == nil || !errors.Is(err, errExhausted):
			if c.outage.Load() != nil {
				c.outage.Store(nil)
			}
			s.note(r)
			return r, err
		case s.busy != nil:
			return reply{}, overload(s.busy)
		}
		expected := !q.req.Ahead && w.expects(s.missing)
		if failed != nil || !w.within(patience) || !w.sleep(ctx) {
			if ctx.Err() != nil {
				return reply{}, ctx.Err()
			}
			now := time.Now()
			c.outage.Store(&now)
			waited := failed != nil
			if !waited {
				w.done()
				if r, failed = c.lastResort(ctx, q, s.last); failed == nil {
					return r, nil
				}
			}
			// A node may have what upstream lacks, so no error of the last resort ends the wait.
			if !expected || !w.sleep(ctx) {
				if waited && cache.ReasonOf(failed) == cache.Broken && ctx.Err() == nil { // upstream may have recovered meanwhile
					w.done()
					return c.lastResort(ctx, q, s.last)
				}
				return reply{}, cmp.Or(ctx.Err(), failed)
			}
		}
		s.bad, s.heard, s.missing, s.checks = nil, nil, nil, nil
	}
}

// awaitReplicas waits for a copy after a node that is no replica has failed to fill, while all
// replicas are unresponsive.
func (s *search) awaitReplicas(ctx context.Context, w *waiter, view *ring.View, p ring.Partition) (reply, bool) {
	if !s.immutable || s.req.Mode != cache.AllowFill || s.req.Ahead {
		return reply{}, false
	}
	var replicas []string
	for g := range s.atlas.groups(view, p) {
		for _, n := range g.ranks {
			if n.replica {
				replicas = append(replicas, n.id)
			}
		}
	}
	responded := func(id string) bool {
		return slices.Contains(s.heard, id) || slices.Contains(s.bad, id) && !slices.Contains(s.missing, id)
	}
	if slices.ContainsFunc(replicas, responded) {
		return reply{}, false
	}
	s.bad = nil
	for w.expects(replicas) && w.sleep(ctx) {
		if r, ok := s.elsewhere(ctx, view, p); ok {
			return r, true
		}
		replicas = slices.DeleteFunc(replicas, responded)
	}
	return reply{}, false
}

// round asks each node once.
func (s *search) round(ctx context.Context, w *waiter) (reply, error) {
	view := s.cfg.View.View()
	if view == nil || len(view.Members()) == 0 {
		return reply{}, errNoNode()
	}
	p := ring.OfTarget(s.req.Target)
	var isolated error // from a coordinator that reaches neither upstream nor another region
	var isolatedRegion string
	for g := range s.atlas.groups(view, p) {
		if isolated != nil && (g.region == isolatedRegion || !g.fetchesForOthers()) {
			continue
		}
		r, then, err := s.ask(ctx, g)
		switch {
		case err == nil:
			return r, nil
		case then == next:
			s.checkAll(ctx, view, p)
		case then == elsewhere && cache.IsUnreachable(err):
			isolated, isolatedRegion = err, g.region
		case then == elsewhere:
			return s.copyOr(ctx, w, view, p, err)
		default:
			return reply{}, err
		}
	}
	if isolated != nil {
		return s.copyOr(ctx, w, view, p, isolated)
	}
	return reply{}, errExhausted
}

// copyOr returns a copy from any region, or else err, the failure of a fill.
func (s *search) copyOr(ctx context.Context, w *waiter, view *ring.View, p ring.Partition, err error) (reply, error) {
	if r, ok := s.elsewhere(ctx, view, p); ok {
		return r, nil
	}
	if r, ok := s.awaitReplicas(ctx, w, view, p); ok {
		return r, nil
	}
	return reply{}, err
}

// ask asks the nodes of one region, one after the other, until one answers. Where
// none does, the step is next for a region of no use.
func (s *search) ask(ctx context.Context, g group) (reply, step, error) {
	mayFill := s.req.Mode == cache.AllowFill
	filling := mayFill && (s.fill || !s.immutable)
	heard := len(s.heard)
	var said error
	for {
		first, second, mode := s.choose(g, filling)
		switch {
		case first.id == "" && said != nil && !mayFill: // a client that may fill hears a no from a coordinator only
			return reply{}, elsewhere, said
		case first.id == "":
			return reply{}, next, errExhausted
		case s.pays && !s.retry():
			return reply{}, give, overload(s.busy)
		case !s.answers(ctx, first.id):
			s.bad, s.missing = append(s.bad, first.id), append(s.missing, first.id)
			continue
		}
		r, err := s.hedged(ctx, first, second, mode)
		if err == nil {
			return r, give, nil
		}
		if ctx.Err() != nil {
			return reply{}, give, ctx.Err()
		}
		then := stepAfter(err, mode, s.immutable)
		if isThrottled(err, first.id) { // filling elsewhere would evade the limit
			then = elsewhere
		}
		switch then {
		case fill:
			s.heard = append(s.heard, first.id)
			if s.spread > first.rank && !first.replica { // it gets a copy now; the replicas have one
				s.spread = 0
				continue
			}
			said, filling = err, mayFill
		case next, retry:
			s.leave(ctx, first, err, then)
			if errors.Is(err, wire.ErrSilent) {
				s.silence = true
				s.check(ctx, g)
			}
			filling = filling || mayFill && len(s.heard) > heard // from a hedge
		default:
			s.heard = append(s.heard, first.id)
			return reply{}, then, err
		}
	}
}

// choose returns the node to ask next, the one that may help after a while, and how far the
// first may go. A zero candidate is none.
func (s *search) choose(g group, filling bool) (first, second candidate, mode cache.Mode) {
	g = g.without(s.bad)
	if len(g.ranks) == 0 {
		return candidate{}, candidate{}, 0
	}
	coordinator := g.coordinator()
	if filling {
		return coordinator, candidate{}, cache.AllowFill
	}
	order := g.without(s.heard).ranks
	if len(order) == 0 {
		return candidate{}, candidate{}, 0
	}
	if s.immutable { // else the coordinator knows best
		order = group{ranks: order}.readers(s.spread, rand.IntN)
	}
	first, mode = order[0], cache.OnlyIfCached
	if s.req.Mode == cache.AllowFill && first.id == coordinator.id {
		mode = cache.AllowFill
	}
	if i := slices.IndexFunc(order[1:], func(n candidate) bool { return n.replica }); i >= 0 && s.immutable {
		second = order[1+i]
	}
	return first, second, mode
}

// leave notes that a node was of no use.
func (s *search) leave(ctx context.Context, n candidate, err error, then step) {
	s.bad = append(s.bad, n.id)
	if unresponsive(err) {
		s.missing = append(s.missing, n.id)
	}
	s.last = err
	s.metrics.failover(err)
	s.log.DebugContext(ctx, "failing over to another node", "peer", n.id, "key", s.req.Target.String(), "err", err)
	if then == retry {
		s.busy, s.pays = err, true
	} else {
		s.budget.spend()
	}
}

// retry pays for asking another node after one was busy, if the budget allows.
func (s *search) retry() bool {
	s.pays = false
	if s.budget.retry() {
		return true
	}
	s.metrics.denied.Inc()
	return false
}

// elsewhere asks all nodes that may hold a copy and were not heard yet: a build never
// fails while any copy exists. Those that do not seem usable come last, for gossip may
// be wrong.
func (s *search) elsewhere(ctx context.Context, view *ring.View, p ring.Partition) (reply, bool) {
	usable, rest := s.holders(view, p)
	if r, ok := s.anyOf(ctx, usable, elsewhereLimit); ok {
		return r, true
	}
	limit := likelyDead
	if slices.ContainsFunc(rest, func(n candidate) bool { return n.far }) {
		limit = elsewhereLimit
	}
	return s.anyOf(ctx, rest, limit)
}

// anyOf asks nodes for a copy, all at once. For what changes the youngest answer within limit
// wins, else the first.
func (s *search) anyOf(ctx context.Context, nodes []candidate, limit time.Duration) (reply, bool) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	race := s.race(len(nodes))
	for _, n := range nodes {
		race.start(ctx, s.question, n, cache.OnlyIfCached)
	}
	var best outcome
	for late := false; race.running > 0 && !late && (best.Object == nil || !s.immutable); {
		select {
		case o := <-race.outcomes:
			race.running--
			switch {
			case unresponsive(o.err):
			case o.err != nil:
				s.heard = append(s.heard, o.node.id)
			case best.Object == nil:
				best = o
			case younger(o.Object, best.Object):
				best.close()
				best = o
			default:
				o.close()
			}
		case <-timer.C:
			late = true
		}
	}
	race.end(best.node.id)
	return best.reply, best.Object != nil
}

// holders are the replicas of all regions that were not heard, up to maxElsewhere of
// each kind.
func (s *search) holders(view *ring.View, p ring.Partition) (usable, rest []candidate) {
	for g := range s.atlas.groups(view, p) {
		for _, n := range g.without(s.bad).without(s.heard).ranks {
			nodes := &rest
			if n.usable {
				nodes = &usable
			}
			if n.replica && len(*nodes) < maxElsewhere {
				*nodes = append(*nodes, n)
			}
		}
	}
	return usable, rest
}

// younger reports whether upstream said a after b. What is stale and has no age was
// put together from what is held, and is worth least.
func younger(a, b *cache.Object) bool {
	dated := func(o *cache.Object) bool { return !o.Stale || o.Age > 0 }
	if dated(a) != dated(b) {
		return dated(a)
	}
	return a.Age < b.Age
}
