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
	lastResortDelay = 2 * time.Second
	outageTTL       = 10 * time.Second
	// elsewhereLimit is how long other nodes may take to offer a copy of what a coordinator
	// cannot give. Those that do not seem usable are asked then, and may take as long; if all are
	// near, likelyDead.
	copyTimeout         = 2 * time.Second
	unusableCopyTimeout = 500 * time.Millisecond
	maxCopyRequests     = 16 // nodes asked at once for it
)

// question is what is asked of the cluster.
type query struct {
	req          cache.Request
	resume       *wire.Resume // go on there; nil = from the start
	fill         bool         // ask the coordinators at once
	copiesOnly   bool         // ask only nodes that may hold one
	slow         bool         // the body may be read slowly
	spread       int          // over how many ranks it may be read, as it is hot; 0 = the replicas
	avoid        string       // a node that has just failed is asked when no other is left
	assumeUsable string       // a node that has just answered is usable, whatever gossip says
}

// errExhausted says that all nodes were asked and none was of any use.
var errExhausted = errors.New("no node can serve the request")

// search is a question on its way through the cluster.
type search struct {
	*Cluster
	query

	selector    selector // the Cluster's, with question.known
	immutable   bool
	failed      []string               // nodes that are of no use
	down        []string               // those of them that did not respond
	missed      []string               // nodes that have not got the object
	lastErr     error                  // of the last bad one
	busyErr     error                  // of the last one that was busy; nil = none was
	needsBudget bool                   // the next call is a retry of that
	checks      map[string]<-chan bool // health checks in flight, by node ID; each yields one answer
	timedOut    bool                   // a node was silent since all others were checked
}

func (c *Cluster) newSearch(q query) *search {
	s := &search{Cluster: c, query: q, selector: c.selector, immutable: q.req.Target.Kind.Immutable()}
	s.selector.assumeUsable = q.assumeUsable
	if q.avoid != "" {
		s.failed, s.down = []string{q.avoid}, []string{q.avoid}
	}
	return s
}

// errNoCopy says that no node has shown a copy.
var errNoCopy = errors.New("no node has a copy")

// findCopy asks the nodes that may hold a copy after a coordinator has said, in the
// middle of a fill, that upstream is of no use.
func (c *Cluster) findCopy(ctx context.Context, q query) (reply, error) {
	if view := c.cfg.View.View(); view != nil {
		if r, ok := c.newSearch(q).searchReplicas(ctx, view, ring.OfTarget(q.req.Target)); ok {
			return r, nil
		}
	}
	return reply{}, errNoCopy
}

// find asks the cluster. Its errors are *cache.Error, or the context's; of
// findCopy any.
func (c *Cluster) find(ctx context.Context, q query) (reply, error) {
	if q.copiesOnly {
		return c.findCopy(ctx, q)
	}
	if err := c.awaitDiscovery(ctx); err != nil {
		return reply{}, err
	}
	c.budget.earn()
	w := c.newWaiter()
	defer w.done()
	retryFor := lastResortDelay
	if since := c.lastOutage.Load(); q.avoid == "" && since != nil && w.start.Sub(*since) < outageTTL {
		retryFor = 0 // it is worth no more than one try
	}
	q.spread = c.fanouts.get(q.req.Target)
	s := c.newSearch(q)
	var lastResortErr error // of the last resort; nil = it was not tried
	for {
		r, err := s.round(ctx, &w)
		switch {
		case err == nil || !errors.Is(err, errExhausted):
			if c.lastOutage.Load() != nil {
				c.lastOutage.Store(nil)
			}
			s.queueRepairs(r)
			return r, err
		case s.busyErr != nil:
			return reply{}, overloadError(s.busyErr)
		}
		mayRecover := !q.req.Ahead && w.shouldWait(s.down)
		if lastResortErr != nil || !w.within(retryFor) || !w.sleep(ctx) {
			if ctx.Err() != nil {
				return reply{}, ctx.Err()
			}
			now := time.Now()
			c.lastOutage.Store(&now)
			waited := lastResortErr != nil
			if !waited {
				w.done()
				if r, lastResortErr = c.lastResort(ctx, q, s.lastErr); lastResortErr == nil {
					return r, nil
				}
			}
			// A node may have what upstream lacks, so no error of the last resort ends the wait.
			if !mayRecover || !w.sleep(ctx) {
				if waited && cache.ReasonOf(lastResortErr) == cache.Broken && ctx.Err() == nil { // upstream may have recovered meanwhile
					w.done()
					return c.lastResort(ctx, q, s.lastErr)
				}
				return reply{}, cmp.Or(ctx.Err(), lastResortErr)
			}
		}
		s.failed, s.missed, s.down, s.checks = nil, nil, nil, nil
	}
}

// awaitReplicas waits for a copy after a node that is no replica has failed to fill, while all
// replicas are unresponsive.
func (s *search) awaitReplicas(ctx context.Context, w *waiter, view *ring.View, p ring.Partition) (reply, bool) {
	if !s.immutable || s.req.Mode != cache.AllowFill || s.req.Ahead {
		return reply{}, false
	}
	var replicas []string
	for g := range s.selector.groups(view, p) {
		for _, n := range g.ranks {
			if n.replica {
				replicas = append(replicas, n.id)
			}
		}
	}
	responded := func(id string) bool {
		return slices.Contains(s.missed, id) || slices.Contains(s.failed, id) && !slices.Contains(s.down, id)
	}
	if slices.ContainsFunc(replicas, responded) {
		return reply{}, false
	}
	s.failed = nil
	for w.shouldWait(replicas) && w.sleep(ctx) {
		if r, ok := s.searchReplicas(ctx, view, p); ok {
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
	for g := range s.selector.groups(view, p) {
		if isolated != nil && (g.region == isolatedRegion || !g.fetchesForOthers()) {
			continue
		}
		r, action, err := s.tryGroup(ctx, g)
		switch {
		case err == nil:
			return r, nil
		case action == stepNext:
			s.checkAll(ctx, view, p)
		case action == stepFindCopy && cache.IsUnreachable(err):
			isolated, isolatedRegion = err, g.region
		case action == stepFindCopy:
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
	if r, ok := s.searchReplicas(ctx, view, p); ok {
		return r, nil
	}
	if r, ok := s.awaitReplicas(ctx, w, view, p); ok {
		return r, nil
	}
	return reply{}, err
}

// ask asks the nodes of one region, one after the other, until one answers. Where
// none does, the step is next for a region of no use.
func (s *search) tryGroup(ctx context.Context, g group) (reply, step, error) {
	mayFill := s.req.Mode == cache.AllowFill
	filling := mayFill && (s.fill || !s.immutable)
	missedBefore := len(s.missed)
	var missErr error
	for {
		first, second, mode := s.choose(g, filling)
		switch {
		case first.id == "" && missErr != nil && !mayFill: // a client that may fill hears a no from a coordinator only
			return reply{}, stepFindCopy, missErr
		case first.id == "":
			return reply{}, stepNext, errExhausted
		case s.needsBudget && !s.allowRetry():
			return reply{}, stepFail, overloadError(s.busyErr)
		case !s.passesCheck(ctx, first.id):
			s.failed, s.down = append(s.failed, first.id), append(s.down, first.id)
			continue
		}
		r, err := s.hedged(ctx, first, second, mode)
		if err == nil {
			return r, stepFail, nil
		}
		if ctx.Err() != nil {
			return reply{}, stepFail, ctx.Err()
		}
		action := stepAfter(err, mode, s.immutable)
		if isThrottled(err, first.id) { // filling elsewhere would evade the limit
			action = stepFindCopy
		}
		switch action {
		case stepFill:
			s.missed = append(s.missed, first.id)
			if s.spread > first.rank && !first.replica { // it gets a copy now; the replicas have one
				s.spread = 0
				continue
			}
			missErr, filling = err, mayFill
		case stepNext, stepRetry:
			s.recordFailure(ctx, first, err, action)
			if errors.Is(err, wire.ErrSilent) {
				s.timedOut = true
				s.check(ctx, g)
			}
			filling = filling || mayFill && len(s.missed) > missedBefore // from a hedge
		default:
			s.missed = append(s.missed, first.id)
			return reply{}, action, err
		}
	}
}

// choose returns the node to ask next, the one that may help after a while, and how far the
// first may go. A zero candidate is none.
func (s *search) choose(g group, filling bool) (first, second candidate, mode cache.Mode) {
	g = g.without(s.failed)
	if len(g.ranks) == 0 {
		return candidate{}, candidate{}, 0
	}
	coordinator := g.coordinator()
	if filling {
		return coordinator, candidate{}, cache.AllowFill
	}
	order := g.without(s.missed).ranks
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
func (s *search) recordFailure(ctx context.Context, n candidate, err error, action step) {
	s.failed = append(s.failed, n.id)
	if unresponsive(err) {
		s.down = append(s.down, n.id)
	}
	s.lastErr = err
	s.metrics.failover(err)
	s.log.DebugContext(ctx, "failing over to another node", "peer", n.id, "key", s.req.Target.String(), "err", err)
	if action == stepRetry {
		s.busyErr, s.needsBudget = err, true
	} else {
		s.budget.spend()
	}
}

// retry pays for asking another node after one was busy, if the budget allows.
func (s *search) allowRetry() bool {
	s.needsBudget = false
	if s.budget.retry() {
		return true
	}
	s.metrics.denied.Inc()
	return false
}

// elsewhere asks all nodes that may hold a copy and were not heard yet: a build never
// fails while any copy exists. Those that do not seem usable come last, for gossip may
// be wrong.
func (s *search) searchReplicas(ctx context.Context, view *ring.View, p ring.Partition) (reply, bool) {
	usable, rest := s.holders(view, p)
	if r, ok := s.anyOf(ctx, usable, copyTimeout); ok {
		return r, true
	}
	limit := unusableCopyTimeout
	if slices.ContainsFunc(rest, func(n candidate) bool { return n.far }) {
		limit = copyTimeout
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
		race.start(ctx, s.query, n, cache.OnlyIfCached)
	}
	var best outcome
	for expired := false; race.running > 0 && !expired && (best.Object == nil || !s.immutable); {
		select {
		case o := <-race.outcomes:
			race.running--
			switch {
			case unresponsive(o.err):
			case o.err != nil:
				s.missed = append(s.missed, o.node.id)
			case best.Object == nil:
				best = o
			case fresher(o.Object, best.Object):
				best.close()
				best = o
			default:
				o.close()
			}
		case <-timer.C:
			expired = true
		}
	}
	race.end(best.node.id)
	return best.reply, best.Object != nil
}

// holders are the replicas of all regions that were not heard, up to maxElsewhere of
// each kind.
func (s *search) holders(view *ring.View, p ring.Partition) (usable, rest []candidate) {
	for g := range s.selector.groups(view, p) {
		for _, n := range g.without(s.failed).without(s.missed).ranks {
			nodes := &rest
			if n.usable {
				nodes = &usable
			}
			if n.replica && len(*nodes) < maxCopyRequests {
				*nodes = append(*nodes, n)
			}
		}
	}
	return usable, rest
}

// younger reports whether upstream said a after b. What is stale and has no age was
// put together from what is held, and is worth least.
func fresher(a, b *cache.Object) bool {
	dated := func(o *cache.Object) bool { return !o.Stale || o.Age > 0 }
	if dated(a) != dated(b) {
		return dated(a)
	}
	return a.Age < b.Age
}
