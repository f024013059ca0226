package purge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/inventory"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxPerRequest = 1024 // maximum tombstones in a request; see peer.proto
	pageSize      = 256  // tombstones per response message, to stay well below 1 MiB

	responseMargin = time.Second // time reserved for delivering a response before a deadline
	countTimeout   = time.Second // for listing the versions that a purge covers

	archiveTimeout = 30 * time.Second // how long Purge waits for the archive; deletion then continues in the background
	archiveName    = "the archive"    // label for the archive in lists of node IDs

	// maxWrites limits how many times Keeper.Purge writes and sends its tombstones. Purge retries
	// with a higher epoch if a peer has a tombstone that supersedes them.
	maxWrites = 3
)

// Tombstones implements PeerService.Tombstones.
func (k *Keeper) Tombstones(req *ringmodv1.TombstonesRequest, stream grpc.ServerStreamingServer[ringmodv1.TombstonesResponse]) (err error) {
	ctx := stream.Context()
	defer work.Recover(ctx, k.log, "serving Tombstones", &err)
	if n := len(req.GetTombstones()); n > maxPerRequest {
		return status.Errorf(codes.InvalidArgument, "%d tombstones, want at most %d", n, maxPerRequest)
	}
	received := make([]Tombstone, len(req.GetTombstones()))
	for i, p := range req.GetTombstones() {
		if received[i], err = Decode(p); err != nil {
			return status.Error(codes.InvalidArgument, err.Error())
		}
	}
	resp := &ringmodv1.TombstonesResponse{}
	if len(received) > 0 {
		t := k.applyReceived(context.WithoutCancel(ctx), received)
		if t.err != nil {
			return status.Error(codes.Internal, "the purge is incomplete on this node and continues in the background")
		}
		resp.Held = t.held
	}
	var all []*ringmodv1.Tombstone
	if !k.cfg.Set.Matches(req.GetDigest(), req.PermanentDigest) {
		all, _ = k.cfg.Set.News(0)
	}
	all = slices.DeleteFunc(all, func(t *ringmodv1.Tombstone) bool { return t.GetEpoch() <= req.GetSinceEpoch() })
	for {
		n := min(pageSize, len(all))
		resp.Tombstones, all = all[:n], all[n:]
		if err := stream.Send(resp); err != nil || len(all) == 0 {
			return err
		}
		resp = &ringmodv1.TombstonesResponse{}
	}
}

// outcome is the result of a purge on one node.
type outcome struct {
	held *ringmodv1.HeldVersions // the versions that the node deleted; nil if unknown
	err  error
}

func (k *Keeper) applyReceived(ctx context.Context, received []Tombstone) outcome {
	added, err := k.learn(ctx, received)
	var held *ringmodv1.HeldVersions
	if len(added) == len(received) { // if some tombstones were already known, their objects may be gone and the count would be too low
		held = k.count(ctx, k.cfg.Held, purgedNames(added))
	}
	return outcome{held, errors.Join(err, k.apply(ctx, added))}
}

func purgedNames(all []Tombstone) (names []Name) {
	for _, t := range all {
		if !t.Lifted {
			names = append(names, t.Name)
		}
	}
	return names
}

// count returns the versions that the given names cover, as listed by counter, or nil if counter is
// nil or fails. It must be called before the objects are deleted.
func (k *Keeper) count(ctx context.Context, counter Counter, names []Name) *ringmodv1.HeldVersions {
	if counter == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	all := &ringmodv1.HeldVersions{}
	for _, n := range names {
		versions, more, err := counter(ctx, n.Name, n.Prefix)
		if err != nil {
			k.log.WarnContext(ctx, "failed to count purged versions", "key", n.Name, "err", err)
			return nil
		}
		all = union(all, &ringmodv1.HeldVersions{Versions: versions, More: more})
	}
	return all
}

func union(a, b *ringmodv1.HeldVersions) *ringmodv1.HeldVersions {
	versions, more := inventory.Merge(a.GetVersions(), b.GetVersions())
	return &ringmodv1.HeldVersions{Versions: versions, More: more || a.GetMore() || b.GetMore()}
}

// Purge purges the given names, or lifts their purges, and sends the tombstones to all nodes in the
// view. It returns when each node has confirmed, failed or timed out. The operator's identity is
// taken from ctx. If force is set, a purge is lifted even if the archive may still have its files.
//
// Errors are of type *cacheapi.Error, are worded for the operator, and mean that nothing was written.
func (k *Keeper) Purge(ctx context.Context, names []Name, lift bool, text string, force bool) (*ringmodv1.PurgeResponse, error) {
	if err := k.check(names, lift); err != nil {
		return nil, err
	}
	deadline := time.Now().Add(archiveTimeout)
	if callerDeadline, ok := ctx.Deadline(); ok && callerDeadline.Add(-responseMargin).Before(deadline) {
		deadline = callerDeadline.Add(-responseMargin)
	}
	ctx = context.WithoutCancel(ctx) // finish the purge even if the caller disconnects
	archiveCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if lift {
		if err := k.liftArchived(archiveCtx, names); err != nil && !force {
			return nil, err
		}
	}
	var archived *ringmodv1.HeldVersions
	if k.cfg.Archived != nil && !lift { // count before any node receives the purge and deletes from the archive
		archived = k.count(ctx, k.cfg.Archived, names)
	}
	var all []Tombstone
	var outcomes map[string]outcome
	k.cfg.Set.advanceEpoch(time.Now())
	for range maxWrites {
		var err error
		if all, err = k.cfg.Set.WriteFor(identity.OperatorOf(ctx), names, lift, text); err != nil {
			return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), Err: err}
		}
		k.recordAdded(ctx, all)
		outcomes = k.broadcast(ctx, all, outcomes)
		if !slices.ContainsFunc(all, k.isSuperseded) {
			break
		}
	}
	resp := k.report(ctx, all, outcomes, lift)
	if k.cfg.Archived != nil && !lift {
		resp.Held = withArchive(resp.GetHeld(), archived)
	}
	if k.cfg.DeleteArchived != nil && !lift {
		if err := k.cfg.DeleteArchived(archiveCtx, all); err != nil {
			k.log.WarnContext(ctx, "purge not confirmed", "member", archiveName, "err", err)
			resp.Unconfirmed, resp.ArchiveError = append(resp.Unconfirmed, archiveName), CleanText(err.Error())
		}
	}
	return resp, nil
}

// liftArchived prepares the archive for a lift, so that the lift does not restore purged files.
func (k *Keeper) liftArchived(ctx context.Context, names []Name) error {
	if k.cfg.LiftArchived == nil {
		return nil
	}
	var purges []Tombstone
	for _, n := range names {
		if t, ok := k.cfg.Set.Get(n); ok && !t.Lifted {
			purges = append(purges, t)
		}
	}
	if err := k.cfg.LiftArchived(ctx, purges); err != nil {
		return &cacheapi.Error{Reason: cacheapi.Busy, Err: err, Text: "the purge was not lifted, because the archive may still contain the purged files (" +
			CleanText(err.Error()) + "): fix the archive and try again, or use --force to serve those files again"}
	}
	return nil
}

// withArchive adds the archived versions to h. If archived is nil, it adds the archive to
// h.Unknown.
func withArchive(h *ringmodv1.HeldResponse, archived *ringmodv1.HeldVersions) *ringmodv1.HeldResponse {
	if archived == nil {
		h.Unknown = append(h.GetUnknown(), archiveName)
		return h
	}
	sum := union(&ringmodv1.HeldVersions{Versions: h.GetVersions(), More: h.GetMore()}, archived)
	h.Versions, h.More = sum.GetVersions(), sum.GetMore()
	return h
}

func (k *Keeper) isSuperseded(t Tombstone) bool {
	current, _ := k.cfg.Set.Get(t.Name)
	return current.supersedes(t)
}

func (k *Keeper) report(ctx context.Context, all []Tombstone, outcomes map[string]outcome, lift bool) *ringmodv1.PurgeResponse {
	resp := &ringmodv1.PurgeResponse{Tombstones: sliceutil.Map(all, Encode)}
	sum, unknown := &ringmodv1.HeldVersions{}, []string(nil)
	for _, id := range slices.Sorted(maps.Keys(outcomes)) {
		t := outcomes[id]
		if t.held == nil {
			unknown = append(unknown, id)
		} else {
			sum = union(sum, t.held)
		}
		if t.err == nil {
			resp.Confirmed = append(resp.Confirmed, id)
			continue
		}
		resp.Unconfirmed = append(resp.Unconfirmed, id)
		k.log.WarnContext(ctx, "purge not confirmed", "member", id, "err", wire.FromStatus(t.err, id))
	}
	if !lift {
		resp.Held = &ringmodv1.HeldResponse{Versions: sum.GetVersions(), More: sum.GetMore(), Unknown: unknown}
	}
	return resp
}

// check validates an operator's request. A lift requires a purge in force for one of the names.
func (k *Keeper) check(names []Name, lift bool) error {
	inForce := false
	for _, n := range names {
		if err := n.Check(); err != nil {
			return &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
		}
		t, known := k.cfg.Set.Get(n)
		if known && t.Permanent {
			inForce = true
		}
	}
	if !lift || inForce {
		return nil
	}
	for _, n := range names {
		if t, purged := k.cfg.Set.Find(n.Name); purged {
			return &cacheapi.Error{Reason: cacheapi.Malformed, Text: fmt.Sprintf("covered by the purge of prefix %q: lift that purge instead", t.Name.Name)}
		}
	}
	return &cacheapi.Error{Reason: cacheapi.Malformed, Text: "not purged, so nothing was lifted; run 'ringmod purge --list' to see the purges"}
}

// broadcast applies tombstones on all nodes and returns the outcomes by node ID. On a retry, the
// before argument holds the previous outcomes, whose deleted versions are added to the result.
func (k *Keeper) broadcast(ctx context.Context, all []Tombstone, before map[string]outcome) map[string]outcome {
	ids := append([]string{k.cfg.Self}, peersync.IDs(k.peers.Others())...)
	outcomes := make(map[string]outcome, len(ids))
	for _, r := range fanout.All(ctx, ids, fanout.Call[*ringmodv1.HeldVersions]{
		Conns: k.cfg.Nodes, Self: k.cfg.Self, Timeout: applyTimeout + responseMargin, Logger: k.log,
		Local: func(ctx context.Context) (*ringmodv1.HeldVersions, error) {
			return k.count(ctx, k.cfg.Held, purgedNames(all)), k.apply(ctx, all)
		},
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.HeldVersions, error) {
			theirs, err := k.callPeer(ctx, conn, id, all)
			if err != nil {
				return nil, err
			}
			added, err := k.learn(ctx, theirs.known)
			k.queue(added)
			return theirs.held, err
		},
	}) {
		if held := before[r.ID].held; held != nil {
			r.Value = union(held, r.Value)
		}
		outcomes[r.ID] = outcome{r.Value, r.Err}
	}
	return outcomes
}

// Explain returns the tombstone that blocks a target, or nil.
func (k *Keeper) Explain(name string) *ringmodv1.Tombstone {
	if t, ok := k.cfg.Set.Find(name); ok {
		return Encode(t)
	}
	return nil
}
