package purge

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const reconnectDelay = time.Second

// Follower receives purges from one node at a time, for a gateway that gossips. A gateway that
// does not gossip receives them through its member.Follower, which calls Take.
type Follower struct {
	Set     *Set
	View    func() *ring.View // View and Changed are as in Config
	Changed func() <-chan struct{}
	Region  string // nodes in this region are preferred
	Nodes   Nodes
	// Told is called with a predicate that matches newly purged names; see Config.Told.
	Told func(purged func(name string) bool)
	Self string // this gateway's ID
	// OnMessage receives each message. It must pass the tombstones to Take.
	OnMessage func(ctx context.Context, msg *ringmodv1.WatchViewResponse)

	Logger *slog.Logger
}

// Run streams purges from a node until ctx is done, choosing a node again whenever a stream ends.
func (f *Follower) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed := f.Changed()
		if id := f.choose(); id != "" {
			err := f.follow(ctx, id)
			f.Logger.DebugContext(ctx, "stopped following node", "peer", id, "err", err)
			changed = nil // wait the full delay before reconnecting, because view changes can come in bursts
		}
		work.AwaitFor(ctx, changed, work.Jitter(reconnectDelay, 0.5))
	}
	return nil
}

// choose returns a random usable node, preferably in f.Region, or "" if there is none.
func (f *Follower) choose() (id string) {
	sameRegion, members := false, f.View().Members()
	for _, i := range rand.Perm(len(members)) {
		if m := members[i]; !sameRegion && f.Nodes.Usable(m.ID) {
			id, sameRegion = m.ID, m.Region == f.Region
		}
	}
	return id
}

func (f *Follower) follow(ctx context.Context, id string) error {
	conn, err := f.Nodes.Conn(id)
	if err != nil {
		return err
	}
	return member.Watch(ctx, conn, f.Self, func(msg *ringmodv1.WatchViewResponse) error {
		f.OnMessage(ctx, msg)
		return nil
	})
}

// Take applies tombstones received from a node.
func (f *Follower) Take(ctx context.Context, tombstones []*ringmodv1.Tombstone) {
	added, err := f.Set.learn(f.Told, decodeAll(ctx, f.Logger, tombstones))
	if err != nil {
		f.Logger.ErrorContext(ctx, "failed to apply some purges: if there are too many, lift some or purge a common prefix", "err", err)
	}
	notifyPurged(f.Told, added)
}
