package revisions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	callTimeout    = 5 * time.Second
	saveTimeout    = 4 * time.Second
	upkeepInterval = 5 * time.Second
	sampleInterval = 2 * time.Minute
	self           = "" // stands for this node among its peers
)

var errNotSaved = errors.New("the disk has not stored the settings in time")

// NodeConfig configures a Node.
type NodeConfig struct {
	Dir     string
	NewDisk bool // no node has used Dir before
	Peers   peersync.Cluster
	Changes *changelog.Log
	// HasJoined reports whether the node has found or founded its cluster.
	HasJoined func() bool
}

// Node saves a node's Store, exchanges it and the list of changes with the other nodes, and creates signing keys.
type Node struct {
	*Store

	node           NodeConfig
	settings, keys file
	resync, wake   work.Signal
	saved          atomic.Pointer[gatewayconfig.Snapshot] // at the start of the last attempt to save
}

// OpenNode adds the saved settings to s.
func OpenNode(ctx context.Context, s *Store, cfg NodeConfig) *Node {
	n := &Node{
		Store: s, node: cfg, resync: work.NewSignal(), wake: work.NewSignal(),
		settings: file{path: filepath.Join(cfg.Dir, settingsFile)}, keys: file{path: filepath.Join(cfg.Dir, keysFile)},
	}
	if err := n.settings.read(); err != nil {
		s.damaged = fmt.Errorf("%s: %w", n.settings.path, err)
		s.cfg.Logger.ErrorContext(ctx, "cannot read the shared settings: start another node, or run 'ringmod settings apply'", "err", s.damaged)
	}
	_ = n.keys.read() // without them, clients exchange their tokens again
	s.Merge(ctx, n.keys.content)
	s.Merge(ctx, cmp.Or(n.settings.content, &ringmodv1.SettingsUpdate{Complete: !cfg.NewDisk}))
	n.save() // a new disk must still count as uninformed after a crash
	return n
}

func (n *Node) save() {
	defer n.saved.Store(n.Snapshot())
	state := n.State()
	var settings *ringmodv1.SettingsUpdate
	if len(state.GetRevisions()) > 0 || !state.GetComplete() {
		settings = &ringmodv1.SettingsUpdate{Revisions: state.GetRevisions(), Complete: state.GetComplete()}
	}
	err := n.settings.write(settings)
	if len(state.GetKeys()) > 0 {
		err = cmp.Or(err, n.keys.write(&ringmodv1.SettingsUpdate{Keys: state.GetKeys()}))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unsaved = err
}

// SavedSummary is like Summary, but first waits until the settings are on disk.
func (n *Node) SavedSummary(ctx context.Context) *ringmodv1.SettingsSummary {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	for n.saved.Load() != n.Snapshot() && len(n.History()) > 0 {
		if work.Sleep(ctx, readyPoll) != nil {
			summary := n.Summary()
			summary.Error = errNotSaved.Error()
			return summary
		}
	}
	return n.Summary()
}

// Run maintains the settings until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	var loop sync.WaitGroup
	defer loop.Wait()
	loop.Go(func() {
		n.node.Peers.Run(ctx, peersync.Loop{
			Task: "settings", Retry: time.Second, Sample: sampleInterval, Resync: n.resync,
			Exchange: func(ctx context.Context, m ring.Member) error { return n.exchangeChanges(ctx, m.ID) },
		})
	})
	defer n.save()
	heads := n.History().Heads()
	for ctx.Err() == nil {
		changed, members := n.Changed(), n.node.Peers.Changed()
		n.Merge(ctx, &ringmodv1.SettingsUpdate{Complete: n.hasAskedAll()})
		if n.shouldCreateKey() {
			n.CreateKey(ctx, false)
		}
		if now := n.History().Heads(); !slices.Equal(now, heads) { // its author may not reach all nodes
			heads = now
			n.resync.Notify()
		}
		n.save()
		_ = n.node.Changes.Save(ctx) // retries what Record has reported
		select {
		case <-ctx.Done():
		case <-changed:
		case <-members:
		case <-n.wake:
		case <-time.After(upkeepInterval):
		}
	}
	return nil
}

// hasAskedAll reports whether no running node is left that could tell this one the settings.
func (n *Node) hasAskedAll() bool {
	joined, nodes := n.node.HasJoined(), n.cfg.Nodes()
	n.mu.Lock()
	defer n.mu.Unlock()
	return joined && n.damaged == nil && n.hasHeard(nodes)
}

// shouldCreateKey leaves a due key to the first node, so that the cluster normally gets only one.
func (n *Node) shouldCreateKey() bool {
	nodes := n.cfg.Nodes()
	n.mu.Lock()
	defer n.mu.Unlock()
	isFirst := !slices.ContainsFunc(nodes, func(id string) bool { return id < n.node.Peers.Self })
	return isFirst && !n.knownAt.IsZero() && keyring(n.Snapshot().Keys).needsKey()
}

// CreateKey adds a signing key, and returns its ID. If revoke is set, it replaces all others.
func (n *Node) CreateKey(ctx context.Context, revoke bool) uint64 {
	key := keyring(n.Snapshot().Keys).next(revoke)
	n.Merge(ctx, &ringmodv1.SettingsUpdate{Keys: keyring{key}})
	n.resync.Notify()
	return key.GetId()
}

// Restore adds a revision from a backup, unless it would compete with one that was applied after it.
func (n *Node) Restore(ctx context.Context, r *revision) {
	history := n.History()
	isLater := func(head *revision) bool {
		return !head.GetRestored() && head.GetTime().AsTime().After(r.GetTime().AsTime())
	}
	if slices.ContainsFunc(history.Heads(), isLater) && !history.Replaces(r.GetId()) {
		return
	}
	r = proto.CloneOf(r)
	r.Restored = true
	n.Merge(ctx, &ringmodv1.SettingsUpdate{Revisions: History{r}, Complete: true})
}

// Exchange gives this node and another what only one of them has, and returns the other's summary.
func (n *Node) Exchange(ctx context.Context, id string) (*ringmodv1.SettingsSummary, error) {
	resp, err := n.exchange(ctx, id, nil)
	return resp.GetSummary(), err
}

// exchange is like Exchange, but also sends changes, and returns the last response.
func (n *Node) exchange(ctx context.Context, id string, changes *ringmodv1.ChangeSync) (*ringmodv1.SyncSettingsResponse, error) {
	defer n.wake.Notify()
	conn, err := n.node.Peers.Nodes.Conn(id)
	if err != nil {
		return nil, err
	}
	update := &ringmodv1.SettingsUpdate{Restored: n.History().restoredIDs()}
	var passed []uint64 // either side may discard what it gets, and must not get that again
	for {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		req := &ringmodv1.SyncSettingsRequest{Have: append(IDs(n.State()), passed...), Update: update}
		if len(update.GetRevisions()) == 0 { // both may not fit in one message
			req.Changes = changes
		}
		resp, err := ringmodv1.NewSettingsServiceClient(conn).SyncSettings(call, req)
		cancel()
		if err != nil {
			return nil, err
		}
		n.Merge(ctx, resp.GetUpdate())
		passed = slices.Concat(passed, IDs(update), IDs(resp.GetUpdate()))
		update = n.Offer(slices.Concat(resp.GetHave(), passed), false)
		if len(IDs(update)) == 0 && len(resp.GetUpdate().GetRevisions()) == 0 && req.GetChanges() == changes {
			n.Receive(ctx, id, resp.GetUpdate())
			return resp, nil
		}
	}
}

// Respond is the other side of Exchange.
func (n *Node) Respond(ctx context.Context, req *ringmodv1.SyncSettingsRequest) *ringmodv1.SyncSettingsResponse {
	n.Merge(ctx, req.GetUpdate())
	resp := &ringmodv1.SyncSettingsResponse{Have: IDs(n.State()), Update: n.Offer(req.GetHave(), false), Summary: n.SavedSummary(ctx)}
	if len(resp.GetUpdate().GetRevisions()) == 0 { // otherwise the caller asks again
		resp.Changes = n.node.Changes.Reply(ctx, req.GetChanges())
	}
	return resp
}

// Result is the outcome of an exchange with one node.
type Result struct {
	ID      string
	Summary *ringmodv1.SettingsSummary
	Err     error
}

// ExchangeAll calls Exchange for all other nodes, including those that are down.
func (n *Node) ExchangeAll(ctx context.Context) []Result {
	others := peersync.IDs(n.node.Peers.Others())
	results := make([]Result, len(others))
	var calls sync.WaitGroup
	for i, id := range others {
		results[i] = Result{ID: id, Err: fanout.ErrNoNode}
		if n.node.Peers.Nodes.Usable(id) {
			calls.Go(func() { results[i].Summary, results[i].Err = n.Exchange(ctx, id) })
		}
	}
	calls.Wait()
	return results
}
