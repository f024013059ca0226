package presence

import (
	"context"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// A node does not restore purges from gateways, because anyone with a gateway's key could then delete modules. It only
// lists those that it lacks, and lets an operator lift them.

// NotePurgesSent records that a gateway has the node's purges, until changed is closed.
func (r *Registry) NotePurgesSent(boot uint64, changed <-chan struct{}) {
	r.update(boot, func(known *run) { known.behind = changed })
}

// NoteExtraPurges records the purges of a gateway that are not settled.
func (r *Registry) NoteExtraPurges(boot uint64, extra []purge.Tombstone) {
	r.update(boot, func(known *run) { known.extra = extra })
}

// IsSettled reports whether the node has a gateway's tombstone or a later one.
func (r *Registry) IsSettled(t purge.Tombstone) bool {
	own, _ := r.cfg.Purges.Get(t.Name)
	if own.Epoch != t.Epoch {
		return own.Epoch > t.Epoch
	}
	expiredOnlyHere := t.Permanent && !own.Permanent // the gateway was upgraded in time, and the node was not
	return !own.Lifted && !expiredOnlyHere
}

// ConfirmPurge waits for the gateways to get a purge that the nodes in resp have handled. It adds
// to resp every member that may still serve the purged objects.
func (r *Registry) ConfirmPurge(ctx context.Context, resp *ringmodv1.PurgeResponse) {
	c := &Confirmation{Nodes: resp.GetConfirmed(), SilentNodes: resp.GetUnconfirmed()}
	r.confirm(ctx, c, GatewaysThatMayServe, (*ringmodv1.GatewayRun).GetHasPurges)
	resp.Unconfirmed = c.SilentNodes
	resp.ConfirmedGateways, resp.UnconfirmedGateways = c.Gateways, c.SilentGateways
	known := r.ownStatus()
	removed, missing := RemovedMembers(known), MissingGateways(known)
	registered := slices.Concat(missing, sliceutil.Map(removed, (*ringmodv1.RemovedMember).GetId), sliceutil.Map(c.Runs, (*ringmodv1.GatewayRun).GetId))
	resp.UnregisteredGateways = sliceutil.Filter(c.SilentGateways, func(id string) bool { return !slices.Contains(registered, id) })
	_, unfound := r.roster.nodes()
	for _, id := range unfound {
		removed = append(removed, &ringmodv1.RemovedMember{Id: id, Node: id})
	}
	addRemoved(resp, removed, missing)
}

// addRemoved adds the automatically removed members and the missing gateways to the unconfirmed ones, because they may only be cut off.
func addRemoved(resp *ringmodv1.PurgeResponse, removed []*ringmodv1.RemovedMember, missing []string) {
	listed := slices.Concat(resp.GetConfirmed(), resp.GetUnconfirmed(), resp.GetConfirmedGateways(), resp.GetUnconfirmedGateways())
	for _, m := range removed {
		switch id := m.GetId(); {
		case slices.Contains(listed, id):
		case id == m.GetNode():
			listed = append(listed, id)
			resp.Unconfirmed = slices.Insert(resp.GetUnconfirmed(), 0, id)
		default:
			resp.UnconfirmedGateways = append(resp.UnconfirmedGateways, id)
		}
	}
	for _, id := range missing {
		// A gateway with the same ID that has confirmed is another process, or this one would have returned.
		if !slices.Contains(resp.GetUnconfirmedGateways(), id) {
			resp.UnconfirmedGateways = append(resp.UnconfirmedGateways, id)
		}
	}
	nodes := resp.GetUnconfirmed()
	if resp.GetArchiveError() != "" {
		nodes = nodes[:len(nodes)-1] // the archive stays last
	}
	slices.Sort(nodes)
	slices.Sort(resp.GetUnconfirmedGateways())
}

// LiftExtraPurges lifts the purges of req's subject that only gateways have, or returns nil if there are none.
// The lifts keep the dates of the purges, so that nodes do not delete what has been restored since.
func (r *Registry) LiftExtraPurges(ctx context.Context, req *ringmodv1.PurgeRequest) *ringmodv1.PurgeResponse {
	names := []purge.Name{{Name: req.GetTarget() + req.GetPrefix(), Prefix: req.GetPrefix() != ""}}
	if m := req.GetModule(); m != nil {
		names, _ = purge.Names(module.Version{Path: m.GetPath(), Version: m.GetVersion()}) // the node reports an invalid subject
	}
	resp, extra, cfg := &ringmodv1.PurgeResponse{}, r.extra(), r.cfg
	for _, n := range names {
		if t, ok := extra.Get(n); ok {
			t.Lifted, t.Permanent, t.Epoch, t.Operator = true, false, t.Epoch+1, identity.OperatorOf(ctx)
			resp.Tombstones = append(resp.Tombstones, purge.Encode(t))
		}
	}
	if len(resp.GetTombstones()) == 0 || !req.GetLift() {
		return nil
	}
	for _, sent := range purge.Send(ctx, cfg.Conns, append(peersync.IDs(cfg.Peers.Others()), cfg.Peers.Self), resp.GetTombstones()) {
		if sent.Err == nil {
			resp.Confirmed = append(resp.Confirmed, sent.ID)
		} else {
			resp.Unconfirmed = append(resp.Unconfirmed, sent.ID)
		}
	}
	slices.Sort(resp.GetConfirmed())
	slices.Sort(resp.GetUnconfirmed())
	return resp
}

// extra returns the purges that only running gateways have.
func (r *Registry) extra() *purge.Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	set := purge.NewSet()
	for _, known := range r.runs {
		known.extra = slices.DeleteFunc(known.extra, r.IsSettled)
		if !known.record.GetStopped() {
			_, _ = set.Merge(known.extra...) // any excess appears once the others are settled
		}
	}
	return set
}

// ExtraPurges returns the purges that only gateways have, and a gap for each unknown node that may have more.
func (r *Registry) ExtraPurges(ctx context.Context) (records []*ringmodv1.PurgeRecord, gaps []*ringmodv1.Gap) {
	records = purge.New(purge.Config{Set: r.extra()}).List()
	for _, record := range records {
		record.OnlyGateways = true
	}
	for _, name := range UnmetSeeds(r.Survey(ctx)) {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: name})
	}
	return records, gaps
}
