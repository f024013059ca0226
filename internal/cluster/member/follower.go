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

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// authoritativeAfter is how long a Follower watches a member before that member's table replaces
// the local one.
const authoritativeAfter = 5 * time.Minute

// FollowerConfig configures a Follower.
type FollowerConfig struct {
	// Cluster is the cluster's name. Members of other clusters are not followed. Required.
	Cluster string
	// From lists the gRPC addresses (host:port) of the members to contact first. Required.
	From []string
	// Saved lists gRPC addresses from before a restart, tried after From until a member responds.
	Saved []string
	// Credentials returns the transport credentials for a connection to a member. id and role are
	// zero if only the address is known. If Credentials is nil, connections are not encrypted.
	Credentials func(id string, role ring.Role) credentials.TransportCredentials
	// Dial connects to an address. If nil, TCP is used.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Resolver resolves the host names in From. If nil, net.DefaultResolver is used.
	Resolver Resolver
	// Self is this process's optional ID, which the followed member lists in Membership.Watchers.
	Self string
	// OnMessage, if set, receives each message.
	OnMessage func(ctx context.Context, msg *ringmodv1.WatchViewResponse)
	// NewView builds views. If nil, ring.NewView is used.
	NewView func(ring.Spec, *ring.Members) (*ring.View, error)
	Logger  *slog.Logger
}

// Follower tracks the cluster through one member's WatchView stream, for gateways that must not
// have the gossip key. If that member stops responding, the Follower keeps its last view while it
// finds another member. It is safe for concurrent use.
//
// The followed member's table may be incomplete, so for 5 min it is only merged into the local
// table. After that, it replaces the local table, removing any entries of an earlier cluster.
type Follower struct {
	*roster

	cfg      FollowerConfig
	joined   *work.Latch
	seeds    *seeds
	attempts atomic.Uint64
	failed   atomic.Uint64             // number of failed attempts
	spec     ring.Spec                 // guarded by mu
	history  map[string]*followAttempt // by address; used only by Run
}

// NewFollower validates cfg and returns a Follower. It makes no connections before Run, and its
// view is empty until a member responds.
func NewFollower(cfg FollowerConfig) (*Follower, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.NewView == nil {
		cfg.NewView = ring.NewView
	}
	if cfg.OnMessage == nil {
		cfg.OnMessage = func(context.Context, *ringmodv1.WatchViewResponse) {}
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

// Joined returns a channel that is closed once the first view from a member has been published.
func (f *Follower) Joined() <-chan struct{} { return f.joined.Opened() }

// Stats returns the counters. Stats.Joins counts the attempts to follow a member.
func (f *Follower) Stats() Stats { return f.stats(f.attempts.Load(), f.failed.Load()) }

// Merge merges a table that was fetched with GetView, like [Membership.Merge].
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

// watchState accumulates the messages of one WatchView stream.
type watchState struct {
	started     time.Time
	initialized bool // the first message has been applied
	spec        ring.Spec
	members     ring.Members
}

// applyMessage applies one WatchView message. An error means that the sender must not be followed.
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

// updateSpec sets the placement settings from p, which may be nil after the first message. It
// rejects settings that fewer than half of the nodes share, because the view would omit the rest.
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

// commit applies ws to the member table. up maps IDs to reported liveness. Other members keep their
// status or, if new, count as up unless Left or Forgotten. The caller must hold mu.
func (f *Follower) commit(ws *watchState, up map[string]bool) {
	before := f.members.All()
	specChanged := f.spec.Hash() != ws.spec.Hash()
	f.spec = ws.spec
	if time.Since(ws.started) >= authoritativeAfter {
		f.members = *ws.members.Clone()
	} else {
		f.dropRebuilt(ws, up)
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

// dropRebuilt removes the entries of members that now run with a lower epoch. Epochs start again
// when a cluster is rebuilt, so a merge would keep their old addresses. The caller must hold mu.
func (f *Follower) dropRebuilt(ws *watchState, up map[string]bool) {
	all := f.members.All()
	kept := slices.DeleteFunc(all, func(old ring.Member) bool {
		e, _ := ws.members.Get(old.ID)
		return up[old.ID] && e.Boot != old.Boot && e.Epoch <= old.Epoch
	})
	if len(kept) < len(all) {
		f.members = ring.Members{}
		for _, e := range kept {
			_, _ = f.members.Put(e) // it has been checked
		}
	}
}
