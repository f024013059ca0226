package antientropy

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/docindex"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// This file compares the lists and provisional copies of two replicas. They are small and cannot be fetched in an
// outage, so a node pulls all that it lacks, and does so before it reports any progress.

// loadDocuments reports whether this node compares documents. If it cannot index them, it still compares objects.
func (c *Comparer) loadDocuments(ctx context.Context) bool {
	return c.cfg.Documents != nil && c.cfg.Documents.Load(ctx) == nil
}

// documentCopy describes a stored document, or returns nil.
func (c *Comparer) documentCopy(name string) *ringmodv1.Copy {
	c.cfg.Documents.Update(name) // a purge may have changed it
	doc, err := c.cfg.Store.Document(name)
	if err != nil {
		return nil
	}
	sum := sha256.Sum256(doc.Body)
	return &ringmodv1.Copy{Target: name, Size: uint64(len(doc.Body)), Sha256: sum[:], Age: durationpb.New(max(0, time.Since(doc.Fetched)))}
}

func (c *Comparer) sendDocuments(ctx context.Context, p ring.Partition, pages *keyPager) error {
	if !c.loadDocuments(ctx) {
		return nil
	}
	pages.size = copyBatch
	for _, name := range c.cfg.Documents.In(p) {
		if stored := c.documentCopy(name); stored != nil && pages.add(&ringmodv1.Key{Hash: xxhash.Sum64String(name), Copy: stored}) != nil {
			return pages.err
		}
	}
	return pages.send()
}

// pullDocuments pulls those of a peer's documents in the given partitions that this node lacks, or of which it has an older version.
func (r *round) pullDocuments(ctx context.Context, id string, parts []ring.Partition) {
	if self, in := r.plan.view.Find(r.cfg.Self); !in || r.plan.view.Member(self).ReadOnly {
		return
	}
	work.Each(context.WithoutCancel(ctx), concurrency, parts, func(p ring.Partition) { // as in compareWith
		if err := r.pullDocumentsOf(ctx, id, p); err != nil {
			r.peerFailed(ctx, id, err)
		}
	})
}

func (r *round) pullDocumentsOf(ctx context.Context, id string, p ring.Partition) error {
	ours := map[string]*ringmodv1.Copy{}
	for _, name := range r.cfg.Documents.In(p) {
		ours[name] = r.documentCopy(name)
	}
	count := 0
	return r.keys(ctx, id, &ringmodv1.KeysRequest{Partition: uint32(p), Documents: true}, func(k *ringmodv1.Key) error {
		theirs := k.GetCopy()
		t, err := target.Parse(theirs.GetTarget())
		sum, ok := digestIn(theirs)
		count++
		if err != nil || !ok || !docindex.Covers(t) || ring.OfTarget(t) != p || count > maxKeys {
			return fmt.Errorf("%w: a document that was not requested", errInvalidResponse)
		}
		own, isIndexed := ours[t.String()]
		if !isIndexed { // a crash may have come between the document and its row
			own = r.documentCopy(t.String())
		}
		ownSum, has := digestIn(own)
		if has && (ownSum == sum || own.GetAge().AsDuration() < theirs.GetAge().AsDuration()) {
			return nil
		}
		_, err = r.cfg.Pulls.Pull(ctx, t, sum, id)
		if peerErr, ok := errors.AsType[*wire.PeerError](err); ok && peerErr.Code == codes.Unavailable {
			return err
		}
		return ctx.Err() // a document that cannot be stored must not keep the node from becoming ready
	})
}
