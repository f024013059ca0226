package copies

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	announceTimeout  = 5 * time.Second // per background Announce call; Secure has its own timeout
	downPollInterval = time.Second     // between checks of whether a member is up again
	maxCallBytes     = 1 << 20         // approximate request size limit; gRPC allows four times as much

	// membershipWait is how long after startup hints are kept if the view has no other node.
	membershipWait = time.Minute
)

var callBackoff = work.Backoff{Min: time.Second, Max: 15 * time.Second}

// deliver starts b's delivery goroutine if needed. ctx is the context of k.Run. k.mu must be held.
func (k *Keeper) deliver(ctx context.Context, b *backlog) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if ctx.Err() != nil || b.delivering {
		return
	}
	b.delivering = true
	k.running.Go(func() {
		failures := 0
		for work.Sleep(ctx, batchDelay) == nil {
			b.wasMember = b.wasMember || k.inView(b.id)
			if k.isRemoved(b) {
				b.discard()
			}
			b.persistIfEmpty()
			batch, pause, empty := b.due()
			switch {
			case empty:
				return
			case len(batch) == 0:
				work.AwaitFor(ctx, b.wake, pause)
			case !k.inView(b.id) || !k.cfg.Nodes.Usable(b.id):
				b.persistThrottled()
				_ = work.Sleep(ctx, downPollInterval)
			case k.announce(ctx, b, batch) != nil:
				b.persistThrottled()
				_ = work.Sleep(ctx, callBackoff.Delay(failures))
				failures++
			default:
				failures = 0
			}
		}
	})
}

// isRemoved reports whether b's member was forgotten or has left. Just after startup, the view may
// contain only this node, so absence from such a view does not count as removal.
func (k *Keeper) isRemoved(b *backlog) bool {
	view := k.cfg.View()
	_, in := view.Find(b.id)
	return view != nil && !in && (b.wasMember || len(view.Members()) > 1 || time.Since(k.started) > membershipWait)
}

// announce sends a batch to b's member. After an error, the whole batch counts as undelivered.
func (k *Keeper) announce(ctx context.Context, b *backlog, batch []string) (err error) {
	defer work.Recover(ctx, b.log, "announcing copies", &err)
	req := k.buildRequest(ctx, b, batch)
	if len(req.GetCopies()) == 0 {
		return nil
	}
	conn, err := k.cfg.Nodes.Conn(b.id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	resp, err := ringmodv1.NewPeerServiceClient(conn).Announce(ctx, req)
	if err == nil && len(resp.GetOutcomes()) != len(req.GetCopies()) {
		err = status.Errorf(codes.DataLoss, "got %d outcomes for %d copies", len(resp.GetOutcomes()), len(req.GetCopies()))
	}
	if err != nil {
		b.log.DebugContext(ctx, "announcement failed", "err", err)
		return err
	}
	k.compareViews(b.id, resp.GetViewDigest(), resp.GetViewSeq())
	sameView := resp.GetViewSeq() > 0 && resp.GetViewDigest() == req.GetViewDigest()
	retries := retryTimes{}
	for i, c := range req.GetCopies() {
		k.metrics.announced(resp.GetOutcomes()[i])
		k.handleOutcome(b, c.GetTarget(), resp.GetOutcomes()[i], sameView, retries)
	}
	return nil
}

// buildRequest returns an announcement of batch. It drops an object from b if it is not stored here
// or b's member is not one of its replicas. Objects that cannot be looked up or do not fit in the
// request stay in b for a later call.
func (k *Keeper) buildRequest(ctx context.Context, b *backlog, batch []string) *ringmodv1.AnnounceRequest {
	view := k.cfg.View()
	req := &ringmodv1.AnnounceRequest{Holder: k.cfg.Self, ViewDigest: view.Digest(), ViewSeq: view.Seq()}
	size := 0
	for _, name := range batch {
		t, err := target.Parse(name)
		if err != nil || !k.isReplica(t, b.id) {
			b.drop(name)
			continue
		}
		h, err := k.node.Get().Holding(ctx, t)
		switch {
		case err != nil:
			b.postpone(name)
		case h.GetCopy() == nil:
			b.drop(name)
		case size < maxCallBytes:
			size += len(name) + 256
			req.Copies = append(req.Copies, k.withMark(h.GetCopy()))
		}
	}
	return req
}

// handleOutcome drops an object from b or schedules a retry. Documents are not retried. A declined
// object is retried if the member has a different view, as it may accept once the views agree.
func (k *Keeper) handleOutcome(b *backlog, name string, outcome ringmodv1.Outcome, sameView bool, retries retryTimes) {
	t, err := target.Parse(name)
	bestEffort := err != nil || !t.Kind.Immutable()
	switch {
	case outcome == ringmodv1.Outcome_OUTCOME_CONFLICT:
		b.log.Error("replica has different content", "key", name)
		b.drop(name)
	case bestEffort, outcome == ringmodv1.Outcome_OUTCOME_HELD, outcome != ringmodv1.Outcome_OUTCOME_WANTED && sameView:
		b.drop(name)
	case b.scheduleRetry(name, retries):
		b.log.Warn("replica did not pull object, giving up", "key", name)
	}
}

func (k *Keeper) compareViews(id string, digest, seq uint64) {
	if k.cfg.OnView != nil && seq > 0 && digest != k.cfg.View().Digest() {
		k.cfg.OnView(id, digest, seq)
	}
}
