package hotcopy

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	pullWorkers = 2
	maxPulls    = 256 // limit on objects that are queued, being pulled or waiting for a retry
	pullTimeout = 5 * time.Minute
	retryDelay  = 5 * time.Second // after a failed pull
)

type pulls struct {
	queue chan target.Target

	mu    sync.Mutex
	known map[string]time.Time // earliest retry time by target; zero while queued or running
}

// add queues t, unless t is already queued, its last pull has just failed, or the queue is full.
func (p *pulls) add(t target.Target) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.known, func(_ string, until time.Time) bool { return !until.IsZero() && !time.Now().Before(until) })
	if _, known := p.known[t.String()]; !known && len(p.known) < maxPulls {
		p.known[t.String()] = time.Time{}
		p.queue <- t // cannot block: the buffer holds maxPulls
	}
}

func (p *pulls) end(t target.Target, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.known, t.String())
	if err != nil {
		p.known[t.String()] = time.Now().Add(retryDelay)
	}
}

// Lacks records a cache miss for t from a caller that uses the given fanout. It queues a pull if
// this node's rank is within the fanout but the node is not a replica. It does not block.
func (k *Keys) Lacks(t target.Target, ranks int) {
	view := k.cfg.View()
	self, in := view.Find(k.cfg.Self)
	if !in || !Spreads(t.Kind) {
		return
	}
	rank := slices.Index(view.Next().Ranks(k.cfg.Region, ring.OfTarget(t)), self)
	if rank >= view.Next().ReplicaCount(k.cfg.Region) && rank < ranks {
		k.pulls.add(t)
	}
}

// Run pulls the objects queued by Lacks until ctx is done.
func (k *Keys) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for range pullWorkers {
		wg.Go(func() { work.Consume(ctx, k.pulls.queue, k.pull) })
	}
	wg.Wait()
	return nil
}

// pull copies t from the disk of any replica.
func (k *Keys) pull(ctx context.Context, t target.Target) {
	view := k.cfg.View()
	var ids []string
	for _, table := range []*ring.Table{view.Next(), view.Current()} {
		for _, i := range table.Replicas(k.cfg.Region, ring.OfTarget(t)) {
			if id := view.Member(i).ID; id != k.cfg.Self && !slices.Contains(ids, id) && k.cfg.Nodes.Usable(id) {
				ids = append(ids, id)
			}
		}
	}
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	_, err := fanout.Any(ctx, ids, fanout.Call[struct{}]{
		Timeout: pullTimeout, Logger: k.log,
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (struct{}, error) {
			obj, err := k.cfg.Nodes.Get(ctx, id, cacheapi.Request{Target: t, Mode: cacheapi.Peek, Hops: 1}, wire.Options{})
			if err == nil {
				err = k.cfg.Node.TakeHot(ctx, t, obj)
			}
			return struct{}{}, err
		},
	})
	result := "ok"
	if err != nil {
		result = "failed"
		k.log.DebugContext(ctx, "failed to pull hot copy", "key", t.String(), "err", err)
	}
	k.pulls.end(t, err)
	k.pulled.WithLabelValues(result).Inc()
}
