package copies

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

var pollBackoff = work.Backoff{Min: 2 * time.Millisecond, Max: 50 * time.Millisecond}

// Announce implements PeerService.Announce.
func (k *Keeper) Announce(ctx context.Context, req *ringmodv1.AnnounceRequest) (_ *ringmodv1.AnnounceResponse, err error) {
	defer work.Recover(ctx, k.log, "handling Announce", &err)
	n := len(req.GetCopies())
	switch {
	case n == 0 || n > maxBatch:
		return nil, status.Errorf(codes.InvalidArgument, "got %d copies, want 1 to %d", n, maxBatch)
	case ring.CheckName("node id", req.GetHolder(), 1, ring.MaxIDLen) != nil || req.GetHolder() == k.cfg.Self:
		return nil, status.Error(codes.InvalidArgument, "the holder must be the ID of another node")
	case !k.pulls.hasRoom(n):
		return nil, status.Error(codes.ResourceExhausted, "the replication queue is full")
	}
	k.compareViews(k.cfg.Caller(ctx), req.GetViewDigest(), req.GetViewSeq())
	resp := &ringmodv1.AnnounceResponse{Outcomes: make([]ringmodv1.Outcome, n), SupportsHandover: true}
	for i, c := range req.GetCopies() {
		resp.Outcomes[i] = k.handleCopy(ctx, c, req)
	}
	if req.GetWait() {
		if err := k.await(ctx, req, resp.GetOutcomes()); err != nil {
			return nil, status.FromContextError(err).Err()
		}
	}
	k.acceptMarks(ctx, req.GetCopies(), resp.GetOutcomes())
	view := k.cfg.View()
	resp.ViewDigest, resp.ViewSeq = view.Digest(), view.Seq()
	return resp, nil
}

// handleCopy returns the outcome for one announced object, and queues a pull if it is wanted.
func (k *Keeper) handleCopy(ctx context.Context, c *ringmodv1.Copy, req *ringmodv1.AnnounceRequest) ringmodv1.Outcome {
	holder := req.GetHolder()
	t, err := target.Parse(c.GetTarget())
	if err != nil || !isReplicated(t.Kind) || len(c.GetSha256()) != sha256.Size || c.GetSize() > uint64(upstream.Limit(t.Kind)) ||
		!k.mayHold(t, req.GetWait()) || !k.isHolder(holder) {
		return ringmodv1.Outcome_OUTCOME_DECLINED
	}
	digest := [32]byte(c.GetSha256())
	body, attached := req.GetDocuments()[c.GetTarget()]
	outcome := ringmodv1.Outcome_OUTCOME_WANTED
	if !req.GetVerify() || !t.Kind.Immutable() || k.isIntact(ctx, t) {
		outcome = k.outcome(t, c, digest)
	}
	switch {
	case outcome == ringmodv1.Outcome_OUTCOME_CONFLICT:
		k.log.ErrorContext(ctx, "replica conflict detected", "key", t.String(), "peer", holder, "theirs", fmt.Sprintf("%x", digest))
		k.cfg.OnConflict(t, holder, c)
		return outcome
	case outcome == ringmodv1.Outcome_OUTCOME_WANTED && k.cfg.Declines != nil && k.cfg.Declines(t, c):
		return ringmodv1.Outcome_OUTCOME_DECLINED
	case outcome == ringmodv1.Outcome_OUTCOME_WANTED && attached && !t.Kind.Immutable() && cmp.Or(k.cfg.Caller(ctx), holder) == holder:
		return k.takeDocument(ctx, t, c, body)
	case outcome == ringmodv1.Outcome_OUTCOME_WANTED && !k.isStoredOrFilling(ctx, t):
		k.pulls.add(&pull{target: t, digest: digest, holder: holder}, req.GetWait())
		return outcome
	default:
		return outcome
	}
}

// takeDocument merges a document that was attached to an announcement into the stored document.
func (k *Keeper) takeDocument(ctx context.Context, t target.Target, c *ringmodv1.Copy, body []byte) ringmodv1.Outcome {
	age := max(0, c.GetAge().AsDuration())
	fetched := time.Now().Add(-age)
	obj := &cacheapi.Object{Size: int64(len(body)), SHA256: [32]byte(c.GetSha256()), Age: age, Body: io.NopCloser(bytes.NewReader(body))}
	if err := k.node.Get().Take(ctx, t, obj); err != nil {
		k.log.WarnContext(ctx, "rejected a document from a draining node", "key", t.String(), "err", err)
		return ringmodv1.Outcome_OUTCOME_DECLINED
	}
	// k.node.Take does not report disk errors, so read the document back. The index may round the
	// fetch time by up to 1 s.
	if doc, err := k.cfg.Documents.Document(t.String()); err != nil || doc.Fetched.Before(fetched.Add(-time.Second)) {
		return ringmodv1.Outcome_OUTCOME_WANTED
	}
	return ringmodv1.Outcome_OUTCOME_HELD
}

func (k *Keeper) outcome(t target.Target, c *ringmodv1.Copy, digest [32]byte) ringmodv1.Outcome {
	if !t.Kind.Immutable() {
		doc, err := k.cfg.Documents.Document(t.String())
		// A list counts as stored only if identical, because even an older one may add versions.
		if err == nil && time.Since(doc.Fetched) <= c.GetAge().AsDuration() && (t.Kind != target.List || sha256.Sum256(doc.Body) == digest) {
			return ringmodv1.Outcome_OUTCOME_HELD
		}
		return ringmodv1.Outcome_OUTCOME_WANTED
	}
	entry, err := k.cfg.Store.Stat(t.String())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ringmodv1.Outcome_OUTCOME_WANTED
	case err != nil:
		k.log.Error("failed to read index entry", "key", t.String(), "err", err)
		return ringmodv1.Outcome_OUTCOME_WANTED // the local copy cannot be confirmed
	case entry.SHA256 == digest || !t.Kind.HasFixedContent():
		return ringmodv1.Outcome_OUTCOME_HELD
	default:
		return ringmodv1.Outcome_OUTCOME_CONFLICT
	}
}

// await waits for the pull or fill of each wanted object to end, and updates outcomes.
func (k *Keeper) await(ctx context.Context, req *ringmodv1.AnnounceRequest, outcomes []ringmodv1.Outcome) error {
	for i, c := range req.GetCopies() {
		t, err := target.Parse(c.GetTarget())
		if outcomes[i] != ringmodv1.Outcome_OUTCOME_WANTED || err != nil {
			continue
		}
		for polls := 0; ; polls++ {
			arriving := k.pulls.has(t.String()) || k.isStoredOrFilling(ctx, t)
			if outcomes[i] = k.outcome(t, c, [32]byte(c.GetSha256())); outcomes[i] != ringmodv1.Outcome_OUTCOME_WANTED || !arriving {
				break
			}
			if err := work.Sleep(ctx, pollBackoff.Delay(polls)); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayHold reports whether this node is allowed to store t: always if it is a replica, and if it has
// a later rank, only for an urgent announcement (see Secure).
func (k *Keeper) mayHold(t target.Target, urgent bool) bool {
	view := k.cfg.View()
	i, in := view.Find(k.cfg.Self)
	return k.isReplica(t, k.cfg.Self) || urgent && in && slices.Contains(view.Next().Ranks(k.cfg.Region, ring.OfTarget(t)), i)
}

// isReplica reports whether id is a replica of t in this region, in the current or next placement.
func (k *Keeper) isReplica(t target.Target, id string) bool {
	view, p := k.cfg.View(), ring.OfTarget(t)
	i, in := view.Find(id)
	return in && (slices.Contains(view.Next().Replicas(k.cfg.Region, p), i) || slices.Contains(view.Current().Replicas(k.cfg.Region, p), i))
}

// isHolder reports whether this node may pull from member id, which must be in this region or in a
// region whose nodes are all leaving.
func (k *Keeper) isHolder(id string) bool {
	view := k.cfg.View()
	i, in := view.Find(id)
	return in && (view.Member(i).Region == k.cfg.Region || view.Next().Size(view.Member(i).Region) == 0)
}
