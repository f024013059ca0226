package purge

import (
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	patience      = 5 * time.Second // with others at start, and with one that is told of a purge
	exchangeLimit = 10 * time.Second
	exchangeEvery = time.Minute // ± a quarter
	exchangeAgain = 5 * time.Second
	atOnce        = 8 // exchanges
	tidyEvery     = time.Minute
)

// Run exchanges purges with the other nodes, and lets the node serve once it has with one,
// until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	if k.heard.IsZero() && !k.cfg.Seeded {
		k.ready.Open()
	}
	late := time.AfterFunc(patience, func() {
		select {
		case <-k.ready.Opened():
		default:
			k.log.WarnContext(ctx, "failed to sync purges with any node, serving anyway", "duration_ms", patience.Milliseconds())
			k.ready.Open()
		}
	})
	defer late.Stop()
	var running errgroup.Group
	running.SetLimit(1 + atOnce)
	running.Go(func() error { return k.tidy(ctx) })
	for ctx.Err() == nil {
		changed := k.cfg.Changed()
		for _, l := range k.due() {
			running.Go(func() error {
				if k.exchange(ctx, l.id) != nil {
					k.retry(l)
				}
				return nil
			})
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(exchangeAgain):
		}
	}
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

// life is one start of a node.
type life struct{ id, boot string }

// due returns the nodes to ask now. One that cannot be asked is due when it is back.
func (k *Keeper) due() (due []life) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now, before := time.Now(), k.next
	k.next = make(map[life]time.Time)
	for _, m := range k.others() {
		if l := (life{m.ID, m.Boot}); k.cfg.Nodes.Usable(m.ID) {
			k.next[l] = before[l]
			if !before[l].After(now) {
				k.next[l] = now.Add(work.Jitter(exchangeEvery, 0.25))
				due = append(due, l)
			}
		}
	}
	return due
}

// retry has a node asked again soon.
func (k *Keeper) retry(l life) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.next[l] = time.Now().Add(exchangeAgain)
}

func (k *Keeper) exchange(ctx context.Context, id string) error {
	theirs, err := fanout.Any(ctx, []string{id}, fanout.Call[answer]{
		Conns: k.cfg.Nodes, Timeout: exchangeLimit, Logger: k.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (answer, error) {
			return k.ask(ctx, conn, id, nil)
		},
	})
	if err != nil {
		k.log.DebugContext(ctx, "failed to sync purges", "peer", id, "err", err)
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
