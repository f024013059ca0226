// Package peer selects the nodes that a node contacts on a cache miss, skipping those that are
// down. It implements route.Peers and fetches checksum database files through other nodes.
//
// A peek queries nodes concurrently for a cached copy of an object, without starting a fill. For 30
// minutes after a region becomes reachable again, it counts as a former home region, because it
// may have fetched the object in the meantime.
//
// An object's coordinators are normally the two best-ranked active, usable nodes of each region.
// Nodes may briefly disagree on the first one, which at worst causes an extra fill.
//
// Their order (coordinators.go) applies the regions' --fetch modes and the route states from package egress.
// Among equally preferred regions, it follows the partition's order of home regions, so that requests from
// all regions meet at one node. A region with --fetch nearest instead puts itself first.
//
// The package also picks the node that clones a repository for its region.
package peer

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/ring"
)

const (
	peekTimeout        = 500 * time.Millisecond // for the first response message from a node in this region
	farPeekTimeout     = 2 * time.Second        // like peekTimeout, but for a node in another region
	suspendThreshold   = time.Second            // exceeding a peek timeout by this much means the process was suspended
	watchInterval      = time.Second            // between checks for unreachable regions and view changes
	historyWindow      = 30 * time.Minute       // how long former replicas and recovered regions are still searched
	maxPeeksAfterStart = 16                     // a process younger than historyWindow may not know an object's former replicas, so it queries extra nodes, up to this total
	maxPastViews       = 16
)

// Nodes sends requests to other nodes. *conns.Set implements it.
type Nodes interface {
	// Get sends req to the node with this ID, like wire.Get.
	Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)
	// Usable reports whether the node is up and its circuit breaker is not open.
	Usable(id string) bool
	// Answers reports whether the node promptly passes a health check.
	Answers(ctx context.Context, id string) bool
}

// Config configures Peers.
type Config struct {
	Self   string            // this node's ID
	Region string            // this node's region
	View   func() *ring.View // returns the current placement, or nil if there is none
	Nodes  Nodes
	// Upstreams lists the hosts of this node's proxies and checksum databases. It may be empty.
	Upstreams []string
	// AvoidsUpstream, if set, reports whether this node has no upstream, or one of Upstreams is throttled or down.
	AvoidsUpstream func() bool
	Egress         *egress.Monitor // nil means that all routes to upstream are healthy
	Logger         *slog.Logger    // optional
}

// Peers selects and queries the other nodes on behalf of one node.
type Peers struct {
	cfg     Config
	started time.Time

	mu            sync.Mutex           // guards the fields below
	unreachableAt map[string]time.Time // by region, the last time that none of its nodes was usable
	view          *ring.View           // the most recently seen view
	old           []pastView           // earlier views, oldest first
}

// pastView is a replaced view and the time when the replacement was noticed.
type pastView struct {
	view  *ring.View
	ended time.Time
}

var _ route.Peers = (*Peers)(nil)

// New returns the Peers for a node.
func New(cfg Config) *Peers {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Peers{cfg: cfg, started: time.Now(), unreachableAt: make(map[string]time.Time)}
}

// Run tracks unreachable regions and view changes until ctx is done.
func (p *Peers) Run(ctx context.Context) error {
	passes := task.Periodic(ctx, "peer-history")
	for work.Sleep(ctx, watchInterval) == nil {
		p.trackUnreachable(time.Now())
		p.recentViews(time.Now())
		passes.Succeeded()
	}
	return nil
}

func (p *Peers) trackUnreachable(now time.Time) {
	reached := make(map[string]bool)
	for _, m := range p.cfg.View().Members() {
		reached[m.Region] = reached[m.Region] || m.ID == p.cfg.Self || p.cfg.Nodes.Usable(m.ID)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for region, ok := range reached {
		if !ok {
			p.unreachableAt[region] = now
		}
	}
	maps.DeleteFunc(p.unreachableAt, func(_ string, at time.Time) bool { return now.Sub(at) > historyWindow })
}

// recentViews records any change of the view and returns the views replaced within historyWindow,
// newest first. incomplete means that the process is too young to have seen them all.
func (p *Peers) recentViews(now time.Time) (views []*ring.View, incomplete bool) {
	view := p.cfg.View()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.view != nil && view != nil && p.view.Digest() != view.Digest() {
		p.old = append(p.old, pastView{p.view, now})
		p.old = p.old[max(0, len(p.old)-maxPastViews):]
	}
	p.view = view
	p.old = slices.DeleteFunc(p.old, func(o pastView) bool { return now.Sub(o.ended) > historyWindow })
	for _, o := range slices.Backward(p.old) {
		views = append(views, o.view)
	}
	return views, now.Sub(p.started) <= historyWindow
}

func (p *Peers) wasUnreachable(region string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, ok := p.unreachableAt[region]
	return ok && time.Since(at) <= historyWindow
}

// Answers implements route.Peers.
func (p *Peers) Answers(ctx context.Context, id string) bool { return p.cfg.Nodes.Answers(ctx, id) }

// Usable reports whether a node is up and its circuit breaker is not open.
func (p *Peers) Usable(id string) bool { return p.cfg.Nodes.Usable(id) }

// Coordinate implements route.Peers.
func (p *Peers) Coordinate(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error) {
	return p.cfg.Nodes.Get(ctx, id, req, wire.Options{})
}
