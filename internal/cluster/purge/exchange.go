package purge

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	applyTimeout       = 5 * time.Second // for saving tombstones and deleting their objects
	exchangeTimeout    = 10 * time.Second
	exchangeInterval   = time.Minute // with 25% jitter
	exchangeRetryDelay = 5 * time.Second
	maxExchanges       = 8 // maximum concurrent exchanges
	cleanupInterval    = time.Minute
)

// Run synchronizes purges with the other nodes until ctx is done. It unblocks Keeper.Wait after the
// first exchange, after peersync.StartupTimeout, or immediately if no peers are expected.
func (k *Keeper) Run(ctx context.Context) error {
	var group errgroup.Group
	group.Go(func() error { return k.cleanupLoop(ctx) })
	k.peers.Run(ctx, peersync.Loop{
		Task:     "purges",
		Exchange: k.exchange, Retry: exchangeRetryDelay, Interval: exchangeInterval, Parallel: maxExchanges, Ready: k.ready,
		OnTimeout: func() {
			k.log.WarnContext(ctx, "failed to sync purges with any node, serving anyway: purged versions may be served until another node is reachable", "duration_ms", peersync.StartupTimeout.Milliseconds())
		},
	})
	return group.Wait()
}

// cleanupLoop periodically retries failed saves and deletions.
func (k *Keeper) cleanupLoop(ctx context.Context) error {
	passes := task.Periodic(ctx, "purge-cleanup")
	for ctx.Err() == nil {
		_ = passes.Record(k.flush(ctx)) // flush logs its errors
		work.AwaitFor(ctx, k.wake, cleanupInterval)
	}
	_ = k.flush(context.WithoutCancel(ctx))
	return nil
}

func (k *Keeper) exchange(ctx context.Context, peer ring.Member) error {
	reply, err := fanout.Any(ctx, []string{peer.ID}, fanout.Call[peerReply]{
		Conns: k.cfg.Nodes, Timeout: exchangeTimeout, Logger: k.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (peerReply, error) {
			return k.callPeer(ctx, conn, id, nil)
		},
	})
	if err != nil {
		k.log.DebugContext(ctx, "failed to sync purges", "peer", peer.ID, "err", err)
		return err
	}
	added, err := k.learn(ctx, reply.known)
	err = errors.Join(err, k.apply(ctx, added))
	k.mu.Lock()
	if k.firstSync.IsZero() {
		k.firstSync, k.unsaved = time.Now(), true
	}
	k.mu.Unlock()
	k.ready.Open()
	return err
}

// peerReply is the result of a Tombstones call.
type peerReply struct {
	known []Tombstone             // the peer's tombstones, if its set differs from the local one
	held  *ringmodv1.HeldVersions // the peer's cached versions that match the tombstones in the request; nil if unknown
}

func (k *Keeper) callPeer(ctx context.Context, conn grpc.ClientConnInterface, id string, send []Tombstone) (reply peerReply, err error) {
	req := &ringmodv1.TombstonesRequest{Digest: k.cfg.Set.Digest(), PermanentDigest: new(k.cfg.Set.PermanentDigest()), Tombstones: sliceutil.Map(send, Encode)}
	stream, err := ringmodv1.NewPeerServiceClient(conn).Tombstones(ctx, req)
	if err != nil {
		return reply, err
	}
	err = work.Receive(stream.Recv, func(page *ringmodv1.TombstonesResponse) error {
		reply.held = cmp.Or(page.GetHeld(), reply.held)
		reply.known = append(reply.known, decodeAll(ctx, k.log.With("peer", id), page.GetTombstones())...)
		if len(reply.known) > maxStored {
			return ErrFull
		}
		return nil
	})
	return reply, err
}
