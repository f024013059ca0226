package antientropy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/keepwire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Digests implements PeerService.Digests.
func (c *Comparer) Digests(ctx context.Context, req *ringmodv1.DigestsRequest) (_ *ringmodv1.DigestsResponse, err error) {
	defer c.convertError(ctx, &err)
	defer work.Recover(ctx, c.log, "serving Digests", &err)
	if n := len(req.GetDigests()); n > ring.Partitions {
		return nil, status.Errorf(codes.InvalidArgument, "got digests of %d partitions, the limit is %d", n, ring.Partitions)
	}
	c.compareViews(cmp.Or(c.cfg.Caller(ctx), req.GetCaller()), req.GetViewDigest(), req.GetViewSeq())
	if req.GetUnannounced() {
		defer c.Wake()
	}
	sums, err := c.sums(ctx)
	if err != nil {
		return nil, err
	}
	hasDocuments := c.loadDocuments(ctx)
	resp := &ringmodv1.DigestsResponse{}
	seen := make([]bool, ring.Partitions)
	for _, d := range req.GetDigests() {
		p, theirs, ok := sumOf(d)
		if !ok || seen[p] {
			return nil, status.Errorf(codes.InvalidArgument, "partition %d is out of range, duplicated or implausibly large", d.GetPartition())
		}
		seen[p] = true
		if theirs != sums[p] {
			resp.Digests = append(resp.Digests, digestOf(p, sums[p]))
		}
		if hasDocuments && req.GetDocuments() && !slices.Contains([]uint64{0, d.GetDocuments()}, c.cfg.Documents.Sum(p)) {
			resp.DifferingDocuments = append(resp.DifferingDocuments, uint32(p))
		}
	}
	view := c.cfg.View()
	resp.ViewDigest, resp.ViewSeq = view.Digest(), view.Seq()
	if req.GetUnannounced() && len(resp.GetDigests()) > 0 {
		c.doubts.Add(1)
	}
	return resp, nil
}

func (c *Comparer) sums(ctx context.Context) ([]store.Sum, error) {
	sums, err := c.cfg.Store.Sums(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]store.Sum, ring.Partitions)
	copy(all, sums)
	return all, nil
}

// Keys implements PeerService.Keys.
func (c *Comparer) Keys(req *ringmodv1.KeysRequest, stream grpc.ServerStreamingServer[ringmodv1.KeysResponse]) (err error) {
	ctx := stream.Context()
	defer c.convertError(ctx, &err)
	defer work.Recover(ctx, c.log, "serving Keys", &err)
	if req.GetPartition() >= ring.Partitions || len(req.GetHashes()) > maxPage {
		return status.Errorf(codes.InvalidArgument, "got partition %d and %d hashes, want a partition below %d and at most %d hashes",
			req.GetPartition(), len(req.GetHashes()), ring.Partitions, maxPage)
	}
	c.compareViews(c.cfg.Caller(ctx), req.GetViewDigest(), req.GetViewSeq())
	pages := &keyPager{c: c, stream: stream, size: maxPage}
	if req.GetDocuments() {
		return c.sendDocuments(ctx, ring.Partition(req.GetPartition()), pages)
	}
	if len(req.GetHashes()) > 0 {
		pages.size = copyBatch
		for _, hash := range req.GetHashes() {
			if key, err := c.find(ctx, ring.Partition(req.GetPartition()), hash); err != nil || key != nil && pages.add(key) != nil {
				return cmp.Or(err, pages.err)
			}
		}
		return pages.send()
	}
	now := time.Now()
	for k, err := range c.ourKeys(ctx, ring.Partition(req.GetPartition())) {
		if err != nil || pages.add(describe(k, now)) != nil {
			return cmp.Or(err, pages.err)
		}
	}
	return pages.send()
}

type keyPager struct {
	c      *Comparer
	stream grpc.ServerStreamingServer[ringmodv1.KeysResponse]
	size   int
	keys   []*ringmodv1.Key
	err    error // result of the last Send
}

func (p *keyPager) add(k *ringmodv1.Key) error {
	if p.keys = append(p.keys, k); len(p.keys) == p.size {
		return p.send()
	}
	return nil
}

func (p *keyPager) send() error {
	if len(p.keys) > 0 {
		view := p.c.cfg.View()
		p.err = p.stream.Send(&ringmodv1.KeysResponse{Keys: p.keys, ViewDigest: view.Digest(), ViewSeq: view.Seq()})
		p.keys = nil
	}
	return p.err
}

// ourKeys returns the local keys of a partition in hash order.
func (c *Comparer) ourKeys(ctx context.Context, p ring.Partition) iter.Seq2[store.Key, error] {
	return func(yield func(store.Key, error) bool) {
		var last store.Key
		for more := true; more; {
			page, err := c.cfg.Store.Keys(ctx, int(p), last, maxPage)
			if err != nil {
				yield(last, err)
				return
			}
			for _, last = range page {
				if !yield(last, nil) {
					return
				}
			}
			more = len(page) == maxPage
		}
	}
}

func describe(k store.Key, now time.Time) *ringmodv1.Key {
	return &ringmodv1.Key{Hash: k.Hash, Digest: k.Digest, Size: uint64(k.Size), UnusedDays: unusedDays(k.Used, now), Keep: keepwire.Encode(k.Keep)}
}

const day = 24 * time.Hour

func unusedDays(used, now time.Time) uint32 {
	return uint32(min(max(0, now.Sub(used)/day), 1<<20))
}

// copyBatch limits the keys per message if each includes a Copy, so messages stay below 1 MiB.
const copyBatch = 128

// find returns the key, including its Copy, of the first object with the given hash, or nil.
func (c *Comparer) find(ctx context.Context, p ring.Partition, hash uint64) (*ringmodv1.Key, error) {
	page, err := c.cfg.Store.Keys(ctx, int(p), store.Key{Hash: hash}, 1)
	if err != nil || len(page) == 0 || page[0].Hash != hash {
		return nil, err
	}
	stored, err := c.copyOf(page[0].Name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // the object was removed in the meantime
	}
	key := describe(page[0], time.Now())
	key.Copy = stored
	return key, err
}

func (c *Comparer) copyOf(name string) (*ringmodv1.Copy, error) {
	e, err := c.cfg.Store.Stat(name)
	if err != nil {
		return nil, err
	}
	stored := &ringmodv1.Copy{
		Target: name, Size: uint64(e.Size), Sha256: e.SHA256[:], H1: e.H1, Verified: e.Verified,
		StoredAge: durationpb.New(max(0, time.Since(e.Stored))),
	}
	if c.cfg.Keeps != nil {
		stored.Keep = keepwire.Encode(c.cfg.Keeps.KeepMark(name))
	}
	return stored, nil
}

func digestIn(c *ringmodv1.Copy) (sum [sha256.Size]byte, ok bool) {
	if len(c.GetSha256()) != len(sum) {
		return sum, false
	}
	return [sha256.Size]byte(c.GetSha256()), true
}

// convertError turns *err into a gRPC status. Index errors are logged rather than sent.
func (c *Comparer) convertError(ctx context.Context, err *error) {
	_, isStatus := status.FromError(*err)
	_, hasPanicked := errors.AsType[*cacheapi.Error](*err)
	switch {
	case isStatus, hasPanicked:
	case ctx.Err() != nil:
		*err = status.FromContextError(ctx.Err()).Err()
	default:
		c.log.ErrorContext(ctx, "failed to read the index", "err", *err)
		*err = status.Error(codes.Internal, "the node cannot read its index")
	}
}
