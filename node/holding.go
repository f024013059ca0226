package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/document"
	"github.com/ringmod/ringmod/node/fault"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Holding describes this node's state for t: its copy, running fill and recent failures. It does
// not verify the content, so a reported copy may still turn out to be corrupt.
func (n *Node) Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error) {
	h := &ringmodv1.Holding{Target: t.String(), Claim: n.fills.Claim(t)}
	_, h.Filling = n.fills.Followers(t.String())
	h.Filling = h.GetFilling() || n.fills.IsPublishing(t)
	n.jobs.Annotate(h)
	var err error
	switch {
	case n.cfg.Purges.Check(t.String()) != nil:
	case t.Kind.Immutable():
		isWhole := table.WatchObjects(n.tables)
		if h.Copy, err = n.copyOf(t); errors.Is(err, fs.ErrNotExist) && !isWhole() {
			h.Copy, err = n.unindexedCopy(ctx, t)
		}
	default:
		h.Copy, err = n.documentCopy(t)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.cfg.Logger.ErrorContext(ctx, "failed to read index entry", "key", t.String(), "err", err)
		return nil, fault.Unreadable(err)
	}
	if archive := n.routes.Archive; archive != nil {
		archive.Annotate(t, h)
	}
	return h, nil
}

// unindexedCopy is copyOf for a file that an index rebuild has not reached.
func (n *Node) unindexedCopy(ctx context.Context, t target.Target) (*ringmodv1.Copy, error) {
	obj, err := n.cfg.Store.Open(ctx, t.String())
	if err != nil {
		return nil, err
	}
	obj.File.Close()
	return n.copyOf(t)
}

func (n *Node) copyOf(t target.Target) (*ringmodv1.Copy, error) {
	entry, err := n.cfg.Store.Stat(t.String())
	if data, proof, ok := n.cfg.Writes.Pending(t.String()); err != nil && ok {
		entry, err = store.Entry{Size: int64(len(data)), SHA256: sha256.Sum256(data), Proof: proof, Stored: time.Now()}, nil
	}
	if err != nil {
		return nil, err
	}
	c := &ringmodv1.Copy{
		Target: t.String(), Size: uint64(entry.Size), Sha256: entry.SHA256[:], H1: entry.H1,
		Verified: entry.Verified, Private: n.files.IsPrivate(t), StoredAge: durationpb.New(ageOf(entry.Stored)),
	}
	if last, recent := n.cfg.Used(t.String()); !last.IsZero() {
		c.UsedAge, c.Uses = durationpb.New(ageOf(last)), recent
	}
	return c, nil
}

func (n *Node) documentCopy(t target.Target) (*ringmodv1.Copy, error) {
	doc, err := n.cfg.Documents.Document(t.String())
	if err != nil {
		return nil, err
	}
	sum, age := sha256.Sum256(doc.Body), ageOf(doc.Fetched)
	return &ringmodv1.Copy{
		Target: t.String(), Size: uint64(len(doc.Body)), Sha256: sum[:], Private: n.files.IsPrivate(t), Upstream: doc.Source,
		StoredAge: durationpb.New(age), Age: durationpb.New(age), Ttl: durationpb.New(max(0, document.FreshFor-age)),
	}, nil
}

func ageOf(t time.Time) time.Duration { return max(0, time.Since(t)) }
