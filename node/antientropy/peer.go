package antientropy

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Limits on the duration and size of calls between nodes.
const (
	callTimeout   = 30 * time.Second // per Digests or Announce call
	listTimeout   = 2 * time.Minute  // per Keys call, which may list a whole partition
	peerTimeout   = 5 * time.Minute  // for comparing all partitions with one peer
	minVerifyRate = 4 << 20          // bytes per second; extends callTimeout when an heir checks its files
	maxPage       = 1024             // keys per message, see peer.proto
	maxKeys       = 1 << 20          // keys per partition
)

var errInvalidResponse = errors.New("invalid response")

func digestOf(p ring.Partition, s store.Sum) *ringmodv1.PartitionDigest {
	return &ringmodv1.PartitionDigest{
		Partition: uint32(p), Count: uint64(s.Objects), Bytes: uint64(s.Bytes), SumHigh: s.High, SumLow: s.Low, Kept: s.Kept,
	}
}

// sumOf decodes a digest. ok is false if a field is out of range.
func sumOf(d *ringmodv1.PartitionDigest) (p ring.Partition, s store.Sum, ok bool) {
	if d.GetPartition() >= ring.Partitions || d.GetCount() > math.MaxInt64 || d.GetBytes() > math.MaxInt64 {
		return 0, store.Sum{}, false
	}
	s = store.Sum{Objects: int64(d.GetCount()), Bytes: int64(d.GetBytes()), High: d.GetSumHigh(), Low: d.GetSumLow(), Kept: d.GetKept()}
	return ring.Partition(d.GetPartition()), s, true
}

// differences are the partitions in which a peer differs from this node.
type differences struct {
	objects   map[ring.Partition]store.Sum // the peer's sums
	documents []ring.Partition
}

// digests sends a peer the local sums of the given partitions.
func (c *Comparer) digests(ctx context.Context, id string, parts []ring.Partition, sums []store.Sum) (d differences, _ error) {
	hasDocuments := c.loadDocuments(ctx)
	conn, err := c.cfg.Nodes.Conn(id)
	if err != nil {
		return d, err
	}
	view := c.cfg.View()
	_, notified := c.notified.Load(id)
	overflowed := c.cfg.Hints != nil && c.cfg.Hints.Unsynced(id)
	req := &ringmodv1.DigestsRequest{
		Caller: c.cfg.Self, Unannounced: overflowed || c.restarted.Load() && !notified, ViewDigest: view.Digest(), ViewSeq: view.Seq(),
		Documents: hasDocuments,
	}
	requested := make(map[ring.Partition]bool, len(parts))
	for _, p := range parts {
		requested[p] = true
		digest := digestOf(p, sums[p])
		if hasDocuments {
			digest.Documents = c.cfg.Documents.Sum(p)
		}
		req.Digests = append(req.Digests, digest)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := ringmodv1.NewPeerServiceClient(conn).Digests(ctx, req)
	if err != nil {
		return d, err
	}
	c.notified.Store(id, true)
	if req.GetUnannounced() && len(resp.GetDigests()) > 0 {
		c.doubtedUntil.Store(time.Now().Add(reportSkew).UnixNano())
	}
	if overflowed {
		c.cfg.Hints.Synced(id)
	}
	c.compareViews(id, resp.GetViewDigest(), resp.GetViewSeq())
	d.objects = make(map[ring.Partition]store.Sum, len(resp.GetDigests()))
	for _, digest := range resp.GetDigests() {
		p, s, ok := sumOf(digest)
		if !ok || !requested[p] {
			return d, fmt.Errorf("%w: digest of a partition that was not requested", errInvalidResponse)
		}
		d.objects[p] = s
		if s == sums[p] {
			delete(d.objects, p)
		}
	}
	for _, p := range resp.GetDifferingDocuments() {
		if !hasDocuments || p >= ring.Partitions || !requested[ring.Partition(p)] {
			return d, fmt.Errorf("%w: documents of a partition that was not requested", errInvalidResponse)
		}
		d.documents = append(d.documents, ring.Partition(p))
	}
	return d, nil
}

func (c *Comparer) keysOf(ctx context.Context, id string, p ring.Partition, visit func(*ringmodv1.Key) error) error {
	last, n := uint64(0), 0
	return c.keys(ctx, id, &ringmodv1.KeysRequest{Partition: uint32(p)}, func(k *ringmodv1.Key) error {
		if n++; k.GetHash() < last || n > maxKeys {
			return fmt.Errorf("%w: keys are out of order or too many", errInvalidResponse)
		}
		last = k.GetHash()
		return visit(k)
	})
}

// copiesOf calls visit with the peer's Copy of each object in hashes (at most maxPage of them).
func (c *Comparer) copiesOf(ctx context.Context, id string, p ring.Partition, hashes []uint64, visit func(hash uint64, theirs *ringmodv1.Copy)) error {
	n := 0
	return c.keys(ctx, id, &ringmodv1.KeysRequest{Partition: uint32(p), Hashes: hashes}, func(k *ringmodv1.Key) error {
		if n++; n > 2*maxPage {
			return fmt.Errorf("%w: more copies than requested", errInvalidResponse)
		}
		visit(k.GetHash(), k.GetCopy())
		return nil
	})
}

func (c *Comparer) keys(ctx context.Context, id string, req *ringmodv1.KeysRequest, visit func(*ringmodv1.Key) error) error {
	conn, err := c.cfg.Nodes.Conn(id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	view := c.cfg.View()
	req.ViewDigest, req.ViewSeq = view.Digest(), view.Seq()
	stream, err := ringmodv1.NewPeerServiceClient(conn).Keys(ctx, req)
	if err != nil {
		return err
	}
	return work.Receive(stream.Recv, func(resp *ringmodv1.KeysResponse) error {
		if len(resp.GetKeys()) > maxPage {
			return fmt.Errorf("%w: a page of %d keys", errInvalidResponse, len(resp.GetKeys()))
		}
		for _, k := range resp.GetKeys() {
			if err := visit(k); err != nil {
				return err
			}
		}
		return nil
	})
}
