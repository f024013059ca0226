package purge

import (
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/peersync"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	applyTimeout  = 5 * time.Second // for a node to apply a purge that it receives
	exchangeLimit = 10 * time.Second
	exchangeEvery = time.Minute // ± a quarter
	exchangeAgain = 5 * time.Second
	atOnce        = 8 // exchanges
	tidyEvery     = time.Minute
)

// Run synchronizes purges with the other nodes until ctx is done. The node may serve after the first exchange.
func (k *Keeper) Run(ctx context.Context) error {
	var running errgroup.Group
	running.Go(func() error { return k.tidy(ctx) })
	k.peers.Run(ctx, peersync.Loop{
		Exchange: k.exchange, Retry: exchangeAgain, Interval: exchangeEvery, Parallel: atOnce, Ready: k.ready,
		OnTimeout: func() {
			k.log.WarnContext(ctx, "failed to sync purges with any node, serving anyway", "duration_ms", peersync.StartupTimeout.Milliseconds())
		},
	})
	return running.Wait()
}

// tidy ends old purges, and tries again what has not succeeded.
func (k *Keeper) tidy(ctx context.Context) error {
	for ctx.Err() == nil {
		k.cfg.Set.expire()
		_ = k.settle(ctx) // it logs what fails
		select {
		case <-ctx.Done():
		case <-time.After(tidyEvery):
		case <-k.wake:
		}
	}
	_ = k.settle(context.WithoutCancel(ctx))
	return nil
}

func (k *Keeper) exchange(ctx context.Context, peer ring.Member) error {
	theirs, err := fanout.Any(ctx, []string{peer.ID}, fanout.Call[answer]{
		Conns: k.cfg.Nodes, Timeout: exchangeLimit, Logger: k.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (answer, error) {
			return k.ask(ctx, conn, id, nil)
		},
	})
	if err != nil {
		k.log.DebugContext(ctx, "failed to sync purges", "peer", peer.ID, "err", err)
		return err
	}
	news, err := k.learn(ctx, theirs.known)
	err = errors.Join(err, k.carryOut(ctx, news))
	k.mu.Lock()
	if k.heard.IsZero() {
		k.heard, k.unsaved = time.Now(), true
	}
	k.mu.Unlock()
	k.ready.Open()
	return err
}

// answer is what another node says of purges.
type answer struct {
	known []Tombstone             // that it knows, if they are not the same as ours
	held  *ringmodv1.HeldVersions // of those that it was told of; nil: not known
}

func (k *Keeper) ask(ctx context.Context, conn grpc.ClientConnInterface, id string, tell []Tombstone) (a answer, err error) {
	req := &ringmodv1.TombstonesRequest{Digest: k.cfg.Set.Digest()}
	for _, t := range tell {
		req.Tombstones = append(req.Tombstones, Encode(t))
	}
	stream, err := ringmodv1.NewPeerServiceClient(conn).Tombstones(ctx, req)
	if err != nil {
		return a, err
	}
	for {
		page, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return a, nil
		}
		if err != nil {
			return answer{}, err
		}
		if page.GetHeld() != nil {
			a.held = page.GetHeld()
		}
		a.known = append(a.known, decodeAll(ctx, k.log.With("peer", id), page.GetTombstones())...)
		if len(a.known) > MaxTombstones {
			return answer{}, ErrFull
		}
	}
}
