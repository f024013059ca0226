// Package route selects the nodes that a fill tries before upstream, and fails over between them.
//
// Replicas in the region come first, then the object's coordinators in order. A coordinator
// responds from its disk, its region or upstream, and never forwards to another coordinator. Its
// upstream result is final, except that after an upstream failure in another region this node
// tries upstream itself. Nodes that agree on the coordinator therefore share one upstream request
// per object.
package route

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/upstream"
)

// Upstream is the world outside, in GOPROXY terms. Errors are *cache.Error.
type Upstream interface {
	// Fetch opens the bytes of a module target. The caller closes the body; a
	// read that fails is an error, never a short end.
	Fetch(ctx context.Context, t target.Target, v upstream.Validators) (*upstream.Response, error)
	// Offline reports that there is no source at all.
	Offline() bool
}

// Peers are the other nodes of the cluster as the fills of this one see them:
// which to ask, and how. They keep nothing of a fill.
type Peers interface {
	// Peek returns t from another node of the region that has it on its disk; of a
	// mutable answer the youngest. It waits for no fill and not for long. An error
	// only means that no node has shown it.
	Peek(ctx context.Context, t target.Target) (*cache.Object, error)
	// Coordinators returns the nodes that may ask upstream for t, in the order to try
	// them, without those that are known to be away. This node is among them when it is
	// one.
	Coordinators(t target.Target) []Coordinator
	// Coordinate sends req, whose mode is Coordinate, to the node with this id.
	// Errors are a *cache.Error where that node has said so, named as its Source
	// when it speaks for itself; any other is trouble with the node.
	Coordinate(ctx context.Context, id string, req cache.Request) (*cache.Object, error)
	// Answers tells whether a node says at once that it is well.
	Answers(ctx context.Context, id string) bool
}

// usable is an ability of Peers: it tells whether a node is not known to be away.
type usable interface{ Usable(id string) bool }

// Coordinator is a node that may ask upstream.
type Coordinator struct {
	ID   string
	Self bool // it is this node
	Far  bool // it is in another region
	Full bool // its disk takes nothing new
}

// Between a coordinator that fails and the next one, so that not all that waited
// for it come at the same time.
const (
	minPause = 50 * time.Millisecond
	maxPause = 250 * time.Millisecond
)

// Routes are the ways from this node to what it lacks.
type Routes struct {
	Upstream Upstream
	Archive  Archive // nil = there is none
	Peers    Peers   // nil = there are none
	Jobs     *jobs.Jobs
	Log      *slog.Logger
}

// Of returns the nodes by way of which req is to be filled; none where this
// node is to ask upstream itself. Only what comes from outside is passed on, so
// that no request makes more than two hops.
func (r *Routes) Of(req cache.Request) []Coordinator {
	if r.Peers == nil || req.Mode != cache.AllowFill || req.Hops > 0 {
		return nil
	}
	var route []Coordinator
	for _, c := range r.Peers.Coordinators(req.Target) {
		switch {
		case !c.Self:
			route = append(route, c)
		case r.HasSource():
			return route
		}
	}
	return route
}

// HasBetter reports whether another node can fill t and keep it.
func (r *Routes) HasBetter(t target.Target) bool {
	return r.Peers != nil && slices.ContainsFunc(r.Peers.Coordinators(t), func(c Coordinator) bool { return !c.Self && !c.Full })
}

// HasSource reports whether this node can get anything itself that no other has.
func (r *Routes) HasSource() bool { return r.Archive != nil || !r.Upstream.Offline() }

// Sealed reports whether nothing can be had that is not here.
func (r *Routes) Sealed() bool { return !r.HasSource() && r.Peers == nil }

// MayFill reports whether a request of that mode may bring what is not here.
func MayFill(m cache.Mode) bool { return m == cache.AllowFill || m == cache.Coordinate }

// ErrNoCoordinator says that no node on the route could answer.
var ErrNoCoordinator = errors.New("no coordinator is available")

// InTurn asks the coordinators of route one after the other until one has
// answered or said what settles the matter. ErrNoCoordinator: this node is to ask
// upstream itself. After a silence the rest are asked for their health, all at once, so that
// the silence of several does not add up. A node that has no upstream asks the silent ones once
// more, as they may only have been slow.
func (r *Routes) InTurn(ctx context.Context, t target.Target, route []Coordinator, ask func(Coordinator) error) error {
	var checks map[string]<-chan bool
	var silent []Coordinator
	for i, c := range route {
		if check, ok := checks[c.ID]; ok && !<-check || r.isAway(c.ID) {
			silent = append(silent, c)
			r.Jobs.Metrics.Takeovers.Inc()
			continue
		}
		next, err := r.try(ctx, t, c, ask)
		if next == settled {
			return err
		}
		if next == itself {
			return ErrNoCoordinator
		}
		if errors.Is(err, wire.ErrSilent) {
			if silent = append(silent, c); checks == nil {
				checks = r.health(ctx, route[i+1:])
			}
		}
		if _, said := errors.AsType[*cache.Error](err); !said && i+1 < len(route) {
			_ = work.Sleep(ctx, minPause+rand.N(maxPause-minPause)) // it may just have died
		}
	}
	for _, c := range silent {
		if !r.Upstream.Offline() {
			break
		}
		if next, err := r.try(ctx, t, c, ask); next == settled {
			return err
		}
	}
	return ErrNoCoordinator
}

// isAway reports whether a node is known to be away since the route was made.
func (r *Routes) isAway(id string) bool {
	p, ok := r.Peers.(usable)
	return ok && !p.Usable(id)
}

// try asks one coordinator, and tells what follows.
func (r *Routes) try(ctx context.Context, t target.Target, c Coordinator, ask func(Coordinator) error) (step, error) {
	err := ask(c)
	if err == nil || isOurs(ctx, err) {
		return settled, err
	}
	next := after(c, err)
	if next != settled {
		r.Jobs.Metrics.Takeovers.Inc()
		r.Log.DebugContext(ctx, "coordinator request failed", "key", t.String(), "peer", c.ID, "err", err)
	}
	return next, err
}

// health asks nodes how they are. The channels yield one answer each.
func (r *Routes) health(ctx context.Context, route []Coordinator) map[string]<-chan bool {
	checks := make(map[string]<-chan bool, len(route))
	for _, c := range route {
		answer := make(chan bool, 1)
		checks[c.ID] = answer
		go func() {
			ok := false
			defer func() { answer <- ok }()
			defer work.Recover(ctx, r.Log, "checking peer health", nil, "peer", c.ID)
			ok = r.Peers.Answers(ctx, c.ID)
		}()
	}
	return checks
}

// isOurs reports whether a fill ends with err whichever node gives the bytes.
func isOurs(ctx context.Context, err error) bool {
	return errors.Is(err, fault.ErrDisk) || ctx.Err() != nil
}

// step is what follows from the failure of a coordinator.
type step uint8

const (
	settled step = iota // it is upstream's word, or what the next would say as well
	another             // ask the next coordinator
	itself              // ask upstream: our way there may be better
)

// after tells what follows when c has failed with err.
func after(c Coordinator, err error) step {
	e, said := errors.AsType[*cache.Error](err)
	switch {
	case !said, e.Reason == cache.NotCached, e.Reason == cache.Internal:
		return another
	case e.Reason == cache.Busy && e.Source == c.ID: // not the upstream, which wants to be left alone
		return another
	case e.Reason == cache.Broken && c.Far:
		return itself
	default:
		return settled
	}
}
