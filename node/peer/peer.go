// Package peer selects the nodes that a node contacts on a cache miss. It implements route.Peers
// and the routes to checksum databases through other members, and skips nodes that are down.
//
// A search for a copy concurrently queries the partition's ranks in the region, including spare
// ones, in the current and next tables, and its replicas of the last 30 min. A process younger
// than that queries up to 16 nodes of its region. For 30 min after a region becomes reachable
// again, its coordinators are queried too, because it may have fetched the object in the
// meantime. A node with a read-only disk queries the coordinators of all regions. A search never
// waits for a fill and never queries a node twice.
//
// The coordinators of an object are the two lowest active and usable ranks of each region. They are
// ordered by fetch mode and by the state of their routes to upstream (see preference), and then home
// region first. Nodes may briefly disagree on the first one, which at worst causes an extra fill.
package peer

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/ring"
)

const (
	peekTimeout        = 500 * time.Millisecond // for the first message of a node that is peeked at
	farPeekTimeout     = 2 * time.Second        // the same in another region
	suspendThreshold   = time.Second            // by which a look takes longer only in a process that was stopped
	watchInterval      = time.Second            // for regions that are out of reach
	historyWindow      = 30 * time.Minute       // for which they may hold what others do not
	maxPeeksAfterStart = 16                     // nodes that are peeked at by a process that does not know the replicas of before
	maxPastViews       = 16                     // views that are kept
)

// Nodes is the way to the other nodes; *conns.Set is one.
type Nodes interface {
	// Get asks the node with this id, as wire.Get does.
	Get(ctx context.Context, id string, req cache.Request, o wire.Options) (*cache.Object, error)
	// Usable tells whether it makes sense to ask it.
	Usable(id string) bool
	// Answers tells whether it says at once that it is well.
	Answers(ctx context.Context, id string) bool
}

// Config says which node asks, and how.
type Config struct {
	Self   string            // id of this node
	Region string            // of this node
	View   func() *ring.View // the placement as it is known now; may return nil
	Nodes  Nodes
	// Upstreams are the hosts of this node's proxies and checksum databases. It may be empty.
	Upstreams []string
	Egress    *egress.Monitor // nil means that all routes to upstream are healthy
	Logger    *slog.Logger    // nil = silent
}

// Peers are the other nodes.
type Peers struct {
	cfg     Config
	started time.Time

	mu            sync.Mutex           // guards what follows
	unreachableAt map[string]time.Time // regions of which no node could be asked, and when last
	view          *ring.View           // the last one that was seen
	old           []pastView           // the ones before it, the latest last
}

// past is a view that holds no more.
type pastView struct {
	view  *ring.View
	ended time.Time
}

var _ route.Peers = (*Peers)(nil)

// New returns the peers of a node.
func New(cfg Config) *Peers {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Peers{cfg: cfg, started: time.Now(), unreachableAt: make(map[string]time.Time)}
}

// Run watches for regions that are out of reach, until ctx is done.
func (p *Peers) Run(ctx context.Context) error {
	for work.Sleep(ctx, watchInterval) == nil {
		p.trackUnreachable(time.Now())
		p.recentViews(time.Now())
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

// past returns the views that held in the last 30 min, the latest first, and whether
// there may have been others that this process has not seen.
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

// returned tells whether a region was out of reach lately.
func (p *Peers) wasUnreachable(region string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, ok := p.unreachableAt[region]
	return ok && time.Since(at) <= historyWindow
}

// Answers implements route.Peers.
func (p *Peers) Answers(ctx context.Context, id string) bool { return p.cfg.Nodes.Answers(ctx, id) }

// Usable reports whether a node is not known to be down.
func (p *Peers) Usable(id string) bool { return p.cfg.Nodes.Usable(id) }

// Coordinate implements route.Peers.
func (p *Peers) Coordinate(ctx context.Context, id string, req cache.Request) (*cache.Object, error) {
	return p.cfg.Nodes.Get(ctx, id, req, wire.Options{})
}
