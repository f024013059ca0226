package lifecycle

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// Drain starts removing the node from the cluster permanently and returns without waiting. After
// the handover, running streams get up to timeout to finish; 0 keeps the current value, 30 s by
// default. Calling Drain again only updates the timeout. It returns ErrLast if no other active node
// is up, or another error if the state cannot be changed.
func (l *Life) Drain(ctx context.Context, timeout time.Duration) error {
	l.mu.Lock()
	if timeout > 0 {
		l.streamTimeout = timeout
	}
	l.mu.Unlock()
	if l.isLeaving() {
		return nil
	}
	if !l.hasHeir() {
		return ErrLast
	}
	l.stateMu.Lock()
	err := l.cfg.Membership.SetState(ctx, ring.Leaving)
	l.stateMu.Unlock()
	if err != nil {
		return err
	}
	identity.LogOf(l.log, identity.OperatorOf(ctx)).InfoContext(ctx, "drain requested")
	l.cfg.OnReady(false)
	l.wake.Notify()
	return nil
}

func (l *Life) isLeaving() bool {
	state := l.cfg.Membership.Entry().State
	return state == ring.Leaving || state == ring.Left
}

// Handover returns the progress of the drain, and ErrEnded if Run returned before the node left.
func (l *Life) Handover() (Handover, error) {
	l.mu.Lock()
	h := l.handover
	l.mu.Unlock()
	h.Streams = l.cfg.Streams()
	if work.IsClosed(l.gone) {
		h.Gone = true
		return h, nil
	}
	if !work.IsClosed(l.ended) {
		return h, nil
	}
	if h.Gone = l.cfg.Membership.Entry().State == ring.Left; h.Gone {
		return h, nil
	}
	return h, ErrEnded
}

// tryLeave leaves the cluster if the handover is complete, and reports whether it did.
func (l *Life) tryLeave(ctx context.Context) bool {
	before, _ := l.Handover()
	done := l.handedOver()
	h, _ := l.Handover()
	if h.Waiting != "" && h.Waiting != before.Waiting {
		l.log.WarnContext(ctx, "drain is waiting", "reason", h.Waiting)
	}
	if !done {
		l.requestCompare()
		return false
	}
	l.log.InfoContext(ctx, "handover complete", "declined", h.Declined, "lost", h.Lost)
	if err := l.cfg.Membership.Leave(ctx); err != nil {
		l.log.WarnContext(ctx, "left the cluster, but failed to notify other members", "err", err)
	}
	if l.cfg.Membership.Entry().State != ring.Left || ctx.Err() != nil {
		return false
	}
	l.finishStreams(ctx)
	l.log.InfoContext(ctx, "node has left")
	close(l.gone)
	return true
}

func (l *Life) hasHeir() bool {
	spec := l.cfg.Membership.View().Spec()
	return slices.ContainsFunc(l.cfg.Membership.Members(), func(s member.Status) bool {
		return s.Entry.ID != l.self && s.Up && s.Entry.State == ring.Active && spec.Places(s.Entry)
	})
}

// handedOver updates the progress of the drain, and reports whether the node may leave.
func (l *Life) handedOver() bool {
	if !l.viewIsCurrent() {
		return false
	}
	objects, bytes, known := int64(0), int64(0), true
	if l.cfg.Copies != nil {
		objects, bytes, known = l.cfg.Copies.Left()
	}
	waiting, declined := l.cfg.Obstacles()
	lost := l.cfg.Lost()
	if !l.hasHeir() {
		waiting, known = "no other active node is up: start one", false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handover.Waiting, l.handover.Declined, l.handover.Lost = waiting, declined, lost
	if known {
		l.handover.Known, l.handover.Objects, l.handover.Bytes = true, objects, bytes
		l.peakBytes = max(l.peakBytes, bytes)
	}
	return known && objects == 0
}

func (l *Life) finishStreams(ctx context.Context) {
	l.mu.Lock()
	limit := l.streamTimeout
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.Tick(fastPollInterval)
	for l.cfg.Streams() > 0 {
		if !work.Await(ctx, tick) {
			return
		}
	}
}
