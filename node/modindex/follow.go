package modindex

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/indexorder"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	reconnectDelay = time.Second
	streamLifetime = time.Hour // a stream is reopened after this time (±25%), which makes the two nodes compare their indexes again
)

// followAll streams the index from every reachable node until ctx is done.
func (k *Keeper) followAll(ctx context.Context) {
	k.peers.Run(ctx, peersync.Loop{Retry: reconnectDelay, Interval: reconnectDelay, Exchange: func(ctx context.Context, peer ring.Member) error {
		// At startup, sync with the first node before the others, so that they need to send only
		// differences.
		if !k.ready.IsOpen() && slices.Index(k.peers.UsableIDs(), peer.ID) > 0 && !work.AwaitFor(ctx, k.ready.Opened(), reconnectDelay/2) {
			return nil
		}
		err := k.follow(ctx, peer.ID)
		k.log.DebugContext(ctx, "module index stream ended", "peer", peer.ID, "err", err)
		return nil // the loop reopens the stream after Interval
	}})
}

// follow merges another node's index into this one, and then keeps merging that node's new entries
// for about streamLifetime.
func (k *Keeper) follow(ctx context.Context, id string) (err error) {
	defer work.Recover(ctx, k.log, "following the module index", &err, "peer", id)
	ctx, cancel := context.WithTimeout(ctx, work.Jitter(streamLifetime, 0.25))
	defer cancel()
	conn, err := k.cfg.Nodes.Conn(id)
	if err != nil {
		return err
	}
	req := &ringmodv1.FollowModuleIndexRequest{}
	_, hours, _ := k.index.sums()
	for at, h := range hours {
		req.Hours, req.Sums = append(req.Hours, at), append(req.Sums, h.Sum)
	}
	stream, err := ringmodv1.NewPeerServiceClient(conn).FollowModuleIndex(ctx, req)
	for err == nil {
		var resp *ringmodv1.FollowModuleIndexResponse
		if resp, err = stream.Recv(); err != nil {
			break
		}
		k.received.Notify()
		if err = k.index.merge(decode(resp.GetVersions())); err == nil && resp.GetComplete() {
			k.ready.Open()
		}
		if len(resp.GetVersions()) >= pageSize/2 {
			_ = k.index.save() // slows a long transfer to the speed of the disk; saveLoop reports errors
		}
	}
	return err
}

// decode converts entries from their wire form, dropping those with an invalid version or time.
func decode(all []*ringmodv1.IndexedVersion) (entries []store.First) {
	for _, v := range all {
		if _, err := target.ForVersion(parse(v.GetVersion()), target.Zip); err == nil && v.GetTime() > 0 && v.GetTime() < maxTime {
			entries = append(entries, store.First{Version: v.GetVersion(), Time: v.GetTime()})
		}
	}
	return entries
}

func encode(all []store.First) []*ringmodv1.IndexedVersion {
	return sliceutil.Map(all, func(f store.First) *ringmodv1.IndexedVersion {
		return &ringmodv1.IndexedVersion{Version: f.Version, Time: f.Time}
	})
}

var errBehind = status.Error(codes.Aborted, "the follower is too far behind: resynchronize")

// FollowModuleIndex implements PeerService.FollowModuleIndex.
func (k *Keeper) FollowModuleIndex(req *ringmodv1.FollowModuleIndexRequest, stream grpc.ServerStreamingServer[ringmodv1.FollowModuleIndexResponse]) (err error) {
	ctx := stream.Context()
	defer work.Recover(ctx, k.log, "handling FollowModuleIndex", &err)
	if len(req.GetHours()) != len(req.GetSums()) {
		return status.Errorf(codes.InvalidArgument, "got %d hours but %d sums", len(req.GetHours()), len(req.GetSums()))
	}
	if !work.Await(ctx, k.loaded.Opened()) {
		return status.FromContextError(ctx.Err()).Err()
	}
	seq, hours, unsaved := k.index.sums()
	for i, at := range req.GetHours() {
		if h, ok := hours[at]; ok && h.Sum == req.GetSums()[i] {
			delete(hours, at)
		}
	}
	for batch := range slices.Chunk(unsaved, pageSize) { // send unsaved entries first, because the disk may have outdated times for the same versions
		if err := stream.Send(&ringmodv1.FollowModuleIndexResponse{Versions: encode(batch)}); err != nil {
			return err
		}
	}
	if err := k.sendHours(hours, stream); err != nil {
		return err
	}
	return k.streamFeed(seq, stream)
}

// streamFeed sends the entries added after sequence number seq, and then new ones as they arrive.
// Its first message marks the end of the initial sync.
func (k *Keeper) streamFeed(seq int, stream grpc.ServerStreamingServer[ringmodv1.FollowModuleIndexResponse]) error {
	for complete := true; ; complete = false {
		entries, more, ok := k.index.since(seq)
		if !ok {
			return errBehind
		}
		entries = entries[:min(pageSize, len(entries))]
		seq += len(entries)
		if len(entries) > 0 || complete {
			if err := stream.Send(&ringmodv1.FollowModuleIndexResponse{Versions: encode(entries), Complete: complete}); err != nil {
				return err
			}
			continue
		}
		select {
		case <-more:
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		case <-k.cfg.Ending:
			return status.Error(codes.Unavailable, "the node is shutting down")
		}
	}
}

// sendHours sends the saved entries of the given hours in time order.
func (k *Keeper) sendHours(hours indexorder.Hours, stream grpc.ServerStreamingServer[ringmodv1.FollowModuleIndexResponse]) error {
	for _, at := range slices.Sorted(maps.Keys(hours)) {
		for from, end := startOf(at), startOf(at+1); from != 0; {
			batch, next, err := k.index.read(from, end)
			if err != nil {
				return status.Error(codes.Internal, "cannot read the module index from disk")
			}
			if err := stream.Send(&ringmodv1.FollowModuleIndexResponse{Versions: encode(batch)}); err != nil {
				return err
			}
			from = next
		}
	}
	return nil
}
