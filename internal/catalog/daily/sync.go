package daily

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// syncInterval is how often a node with news exchanges records with a random peer.
	syncInterval = time.Minute
	syncTimeout  = 30 * time.Second
	pushTimeout  = 5 * time.Second
	// handOverCalls is the number of nodes that a stopping process calls concurrently, because one may be frozen.
	handOverCalls = 2
	// syncBurst limits the exchanges when many nodes appear together. Random exchanges reach the rest.
	syncBurst = 8
	maxPulls  = 256 // per exchange
)

// syncState is the result of the last exchange with a node.
type syncState struct {
	boot   string
	digest uint64 // of the book that the node received
}

func (k *Keeper) lastSync(node ring.Member) syncState {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.synced[node.ID]; s.boot == node.Boot {
		return s
	}
	return syncState{}
}

func (k *Keeper) noteSync(node ring.Member, sent book) {
	view := k.cfg.Peers.View()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.synced[node.ID] = syncState{boot: node.Boot, digest: sent.digest()}
	maps.DeleteFunc(k.synced, func(id string, _ syncState) bool {
		_, isMember := view.Find(id)
		return !isMember
	})
}

// SyncDaily implements DailyService.
func (k *Keeper) SyncDaily(_ context.Context, req *ringmodv1.SyncDailyRequest) (*ringmodv1.SyncDailyResponse, error) {
	if err := k.merge(req.GetRecords()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if !req.GetPull() {
		return &ringmodv1.SyncDailyResponse{}, nil
	}
	k.Collect()
	records := k.current()
	resp := &ringmodv1.SyncDailyResponse{Run: k.self.number, Digests: records.digests()}
	for batch := range records.batches(req.GetDigests()) {
		if resp.More = resp.GetRecords() != nil; resp.GetMore() {
			break
		}
		resp.Records = batch
	}
	return resp, nil
}

// pull merges the records that a node has in another form, and returns its last response.
func (k *Keeper) pull(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.SyncDailyResponse, error) {
	known := k.current().digests()
	for range maxPulls {
		resp, err := ringmodv1.NewDailyServiceClient(conn).SyncDaily(ctx, &ringmodv1.SyncDailyRequest{Pull: true, Digests: known})
		if err == nil {
			err = k.merge(resp.GetRecords())
		}
		if err != nil || !resp.GetMore() {
			return resp, err
		}
		known = slices.Concat(known, sliceutil.Map(resp.GetRecords(), digestOf))
	}
	return nil, errors.New("the node has too many daily records")
}

// push sends the records whose digests are not among theirs, and returns the book that the node then has.
func (k *Keeper) push(ctx context.Context, conn grpc.ClientConnInterface, theirs []uint64) (book, error) {
	records := k.current()
	for batch := range records.batches(theirs) {
		if _, err := ringmodv1.NewDailyServiceClient(conn).SyncDaily(ctx, &ringmodv1.SyncDailyRequest{Records: batch}); err != nil {
			return nil, err
		}
	}
	return records, nil
}

// send brings a node up to date. A node first pulls, and so learns what to send. A gateway keeps only its own
// records, and omits those that it has delivered.
func (k *Keeper) send(ctx context.Context, node ring.Member, delivered book, timeout time.Duration) (sent book, err error) {
	defer func() { k.noteSync(node, sent) }()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := k.cfg.Peers.Nodes.Conn(node.ID)
	if err != nil {
		return nil, err
	}
	if k.cfg.Tables == nil {
		return k.push(ctx, conn, delivered.digests())
	}
	resp, err := k.pull(ctx, conn)
	if err != nil {
		return nil, err
	}
	return k.push(ctx, conn, resp.GetDigests())
}

// replicate runs a node's exchanges. Few run concurrently, so that an empty node does not pull the history from every peer.
func (k *Keeper) replicate(ctx context.Context) {
	k.cfg.Peers.Run(ctx, peersync.Loop{Exchange: k.exchange, Retry: syncTimeout, Sample: syncInterval, Resync: k.resync, Parallel: 2})
}

// exchange calls peer only if this node has news for it. The peer does the same.
func (k *Keeper) exchange(ctx context.Context, peer ring.Member) (err error) {
	hasNews := k.lastSync(peer).digest != k.current().digest()
	if hasNews && k.exchanges.Allow() {
		_, err = k.send(ctx, peer, nil, syncTimeout)
	}
	return err
}

// report sends a gateway's changed records to one node. If that fails or restarts, the next one receives all of them.
func (k *Keeper) report(ctx context.Context) {
	var node ring.Member
	var delivered book
	for delay := collectInterval / 4; work.Sleep(ctx, delay) == nil; delay = collectInterval {
		k.Collect()
		nodes := k.cfg.Peers.Usable()
		if len(nodes) == 0 {
			continue
		}
		nodes = sliceutil.Filter(nodes, func(m ring.Member) bool { return m.Region == nodes[0].Region })
		if delivered == nil || !slices.ContainsFunc(nodes, func(m ring.Member) bool { return m.ID == node.ID && m.Boot == node.Boot }) {
			node, delivered = nodes[rand.N(len(nodes))], nil
		}
		switch { // send returns nil after an error
		case delivered == nil:
			delivered, _ = k.send(ctx, node, nil, syncTimeout)
		case delivered.digest() != k.current().digest():
			k.forgetOld(delivered)
			delivered, _ = k.send(ctx, node, delivered, pushTimeout)
		}
	}
}

// forgetOld drops the delivered records from before yesterday, so that a gateway does not send a month to each new node.
func (k *Keeper) forgetOld(delivered book) {
	k.mu.Lock()
	defer k.mu.Unlock()
	records := maps.Clone(k.current())
	maps.DeleteFunc(records, func(name key, r record) bool { return name.day < k.day-1 && delivered[name].digest == r.digest })
	k.book.Store(&records)
}

// handOver sends the records of a process that may never return.
func (k *Keeper) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxDelay)
	defer cancel()
	var done atomic.Bool
	work.Each(ctx, handOverCalls, k.cfg.Peers.Usable(), func(node ring.Member) {
		if done.Load() {
			return
		}
		if _, err := k.send(ctx, node, nil, maxDelay); err == nil {
			done.Store(true)
		}
	})
}

// refresh pulls the records of nodes, and returns the runs of those that have responded.
func (k *Keeper) refresh(ctx context.Context, ids []string) (current []run) {
	call := fanout.Call[uint64]{Conns: k.cfg.Peers.Nodes, Timeout: maxDelay, Logger: k.cfg.Logger}
	call.Remote = func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (uint64, error) {
		resp, err := k.pull(ctx, conn)
		return resp.GetRun(), err
	}
	for _, result := range fanout.All(ctx, ids, call) {
		if result.Err == nil {
			current = append(current, run{result.ID, result.Value})
		}
	}
	return current
}
