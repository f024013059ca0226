package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/rpc/watch"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// believeAfter is how long a member has to be followed before it is believed alone.
const authoritativeAfter = 5 * time.Minute

// FollowerConfig configures a Follower.
type FollowerConfig struct {
	// Cluster is the name of the cluster: members of another one are not followed.
	// Required.
	Cluster string
	// From is host:port of the gRPC services of members to start from. Required.
	From []string
	// Saved are the gRPC addresses of nodes known before a restart. They are tried after From, until
	// any member has responded.
	Saved []string
	// Credentials are those for a connection to this member. The id is empty and
	// the role zero where only an address is known. nil: nothing is encrypted.
	Credentials func(id string, role ring.Role) credentials.TransportCredentials
	// Dial connects to an address; nil means TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Resolver resolves the hosts of From; nil means net.DefaultResolver.
	Resolver Resolver
	// Self is the own id, which Membership.Watchers shows; "" is not shown.
	Self string
	// OnTombstones is called with what the followed member tells of purges; nil: not called.
	OnTombstones func(ctx context.Context, tombstones []*ringmodv1.Tombstone)
	// Refreshes take in the orders that the followed member sends; nil: these are ignored.
	Refreshes *refresh.Orders
	// OnPrivate is called, again and again, with what is private to the followed member; nil:
	// not called.
	OnPrivate func(patterns string)
	// OnArchive is called likewise with whether the followed member has an archive.
	OnArchive func(exists bool)
	// OnMessage, if set, receives each message in place of the four fields above.
	OnMessage func(ctx context.Context, msg *ringmodv1.WatchViewResponse)
	// NewView builds views; nil means ring.NewView.
	NewView func(ring.Spec, *ring.Members) (*ring.View, error)
	// Logger takes what an operator should know; nil discards it.
	Logger *slog.Logger
}

// Follower knows the cluster from one of its members, by WatchView, and is
// none itself: for gateways that must not hold the gossip key. When that member falls
// silent it takes another one, of those it was given or has learnt of; while there is none
// it keeps what it knew last. All methods may be called concurrently.
//
// A member that has just begun knows little. So what it says is added to what was
// known, by epoch, and replaces it only after 5 min: that ends what remained of a
// cluster that was made anew under the old name.
type Follower struct {
	*roster

	cfg      FollowerConfig
	joined   *work.Latch
	seeds    *seeds
	attempts atomic.Uint64
	failed   atomic.Uint64             // attempts
	spec     ring.Spec                 // guarded by mu
	history  map[string]*followAttempt // by address; of Run alone
}

// NewFollower checks cfg. It sends nothing before Run; until then, and
// until a member has answered, no member is in.
func NewFollower(cfg FollowerConfig) (*Follower, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.NewView == nil {
		cfg.NewView = ring.NewView
	}
	if cfg.OnMessage == nil {
		cfg.OnMessage = watch.Handler{
			OnPrivate: cfg.OnPrivate, OnArchive: cfg.OnArchive, OnTombstones: cfg.OnTombstones, Refreshes: cfg.Refreshes, Logger: cfg.Logger,
		}.Handle
	}
	switch {
	case cfg.Cluster == "":
		return nil, errors.New("cannot follow a cluster without its name")
	case len(cfg.From) == 0:
		return nil, errors.New("cannot follow a cluster without the address of a member")
	}
	seeds, err := newSeeds(cfg.From, cfg.Resolver, cfg.Logger)
	if err != nil {
		return nil, err
	}
	f := &Follower{roster: newRoster(cfg.Logger), cfg: cfg, joined: work.NewLatch(), seeds: seeds, spec: ring.DefaultSpec()}
	f.newView = func() (*ring.View, error) {
		f.mu.Lock()
		spec, members := f.spec, f.members.Clone()
		f.mu.Unlock()
		return cfg.NewView(spec, members)
	}
	return f, f.build(context.Background())
}

// Joined returns a channel that is closed once a member has told its view.
func (f *Follower) Joined() <-chan struct{} { return f.joined.Opened() }

// Stats returns what was counted; Joins are attempts to follow a member.
func (f *Follower) Stats() Stats { return f.stats(f.attempts.Load(), f.failed.Load()) }

// Merge takes in a table that was fetched over GetView, as Membership does.
func (f *Follower) Merge(v *ringmodv1.View) error {
	if err := f.checkCluster(v); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	ws := watchState{started: time.Now(), spec: f.spec}
	f.addEntries(&ws, v)
	f.commit(&ws, nil)
	return nil
}

// telling is what one member has told in one watch.
type watchState struct {
	started     time.Time
	initialized bool // the first message was taken
	spec        ring.Spec
	members     ring.Members
}

// take takes in one message. An error means that its sender cannot be followed.
func (f *Follower) applyMessage(ws *watchState, msg *ringmodv1.WatchViewResponse) error {
	v := msg.GetView()
	if err := f.checkCluster(v); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addEntries(ws, v)
	if err := ws.updateSpec(v.GetSpec(), &f.members); err != nil {
		f.refused.Add(1)
		return err
	}
	ws.initialized = true
	up := make(map[string]bool)
	for _, e := range ws.members.All() {
		up[e.ID] = !e.State.IsTombstone()
	}
	for _, id := range msg.GetDown() {
		if up[id] {
			up[id] = false
		}
	}
	f.commit(ws, up)
	return nil
}

func (f *Follower) checkCluster(v *ringmodv1.View) error {
	if v.GetCluster() == f.cfg.Cluster {
		return nil
	}
	f.refused.Add(1)
	return fmt.Errorf("the member belongs to cluster %q, not %q", v.GetCluster(), f.cfg.Cluster)
}

// decode adds the entries of v to what was told, but for what is wrong with them.
func (f *Follower) addEntries(ws *watchState, v *ringmodv1.View) {
	for _, p := range v.GetMembers() {
		e, err := decodeMember(p)
		if _, known := ws.members.Get(e.ID); err == nil && !known && ws.members.Len() >= maxEntries {
			err = errFull
		}
		if err == nil {
			_, err = ws.members.Put(e)
		}
		if err != nil {
			f.reject("rejected member entry", err)
		}
	}
	ws.members.Observe(v.GetViewSeq())
}

// respec takes the spec of the cluster, of which the first message must have one. A
// member that places otherwise than most others sees itself as the only owner, and is not
// followed.
func (ws *watchState) updateSpec(p *ringmodv1.RingSpec, known *ring.Members) error {
	if ws.initialized && p == nil {
		return nil
	}
	spec, err := decodeSpec(p)
	if err != nil {
		return fmt.Errorf("unsupported placement settings: %w", err)
	}
	all := known.Clone()
	all.Merge(&ws.members)
	same, others := 0, 0
	for _, e := range all.All() {
		switch {
		case spec.Places(e):
			same++
		case e.Role == ring.Node && !e.State.IsTombstone():
			others++
		}
	}
	if same < others {
		return fmt.Errorf("the member runs an incompatible version: %d nodes share its placement settings and %d do not", same, others)
	}
	ws.spec = spec
	return nil
}

// adopt makes what was told known. up tells of members whether they are up; the others stay
// as they were, and are up if they are new. The caller holds mu.
func (f *Follower) commit(ws *watchState, up map[string]bool) {
	before := f.members.All()
	specChanged := f.spec.Hash() != ws.spec.Hash()
	f.spec = ws.spec
	if time.Since(ws.started) >= authoritativeAfter {
		f.members = *ws.members.Clone()
	} else {
		f.members.Merge(&ws.members)
	}
	after := f.members.All()
	if specChanged || !slices.Equal(before, after) {
		f.entriesChanged.Notify()
	}
	for _, e := range after {
		isUp, reported := up[e.ID]
		if f.records[e.ID] == nil {
			f.records[e.ID] = &record{Status: Status{Since: time.Now()}}
			isUp = isUp || !reported && !e.State.IsTombstone()
			f.livenessChanged.Notify()
		} else if !reported {
			continue
		}
		f.setUp(e.ID, isUp)
	}
	maps.DeleteFunc(f.records, func(id string, _ *record) bool {
		_, known := f.members.Get(id)
		return !known
	})
}
