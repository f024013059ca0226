package lockout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/ring"
)

const checkInterval = time.Second

// Node is the evidence from which a node learns that it is locked out.
type Node struct {
	Rejections func() []identity.Rejection
	Others     func() []ring.Member
	Up         func(id string) bool
	JoinError  func() error
}

// Gateway is that evidence for a gateway without a node.
type Gateway struct {
	Rejections func() []identity.Rejection
	Contact    func() time.Time // the last one with a node
	Ready      func() error     // nil while a node is reachable
}

// WatchNode updates l until ctx ends.
func (l *Tracker) WatchNode(ctx context.Context, n Node, log *slog.Logger) error {
	var contact time.Time
	return l.watch(ctx, log, func(*lockedOut) *lockedOut {
		rejections := n.Rejections()
		if n.isAccepted(rejections) {
			contact = time.Now()
		} else if cause := nodeLockout(rejections, n.JoinError()); cause != nil {
			return &lockedOut{cause, contact}
		}
		return nil
	})
}

// WatchGateway updates l until ctx ends. Only contact with a node ends a gateway's lockout.
func (l *Tracker) WatchGateway(ctx context.Context, g Gateway, log *slog.Logger) error {
	return l.watch(ctx, log, func(before *lockedOut) *lockedOut {
		rejections := g.Rejections()
		contact := g.Contact()
		i := slices.IndexFunc(rejections, func(r identity.Rejection) bool { return r.Fault != identity.PeerFault && r.Last.After(contact) })
		switch {
		case i >= 0 && g.Ready() != nil:
			return &lockedOut{fmt.Errorf("%w: %w", identity.ErrLockedOut, rejections[i].Err), contact}
		case before != nil && before.contact.Equal(contact):
			return before
		}
		return nil
	})
}

func (l *Tracker) watch(ctx context.Context, log *slog.Logger, next func(before *lockedOut) *lockedOut) error {
	passes := task.Periodic(ctx, "lockout-check")
	for work.Sleep(ctx, checkInterval) == nil {
		passes.Succeeded()
		now := next(l.state.Load())
		if before := l.state.Swap(now); before == nil && now != nil {
			log.ErrorContext(ctx, "locked out of the cluster: check this member's key and clock", "err", now.cause)
		}
	}
	return nil
}

// isAccepted reports whether another node is up and does not reject this one.
func (n Node) isAccepted(rejections []identity.Rejection) bool {
	return slices.ContainsFunc(n.Others(), func(m ring.Member) bool {
		return n.Up(m.ID) && !slices.ContainsFunc(rejections, func(r identity.Rejection) bool { return r.Peer.ID == m.ID })
	})
}

// nodeLockout returns an error if a node that no other accepts is the one at fault, or is outnumbered.
func nodeLockout(rejections []identity.Rejection, joinErr error) error {
	against := 0
	for _, r := range rejections {
		if r.Fault == identity.EitherFault {
			against++
		}
		if r.Fault == identity.OwnFault || against > 1 {
			return fmt.Errorf("%w: %w", identity.ErrLockedOut, r.Err)
		}
	}
	if errors.Is(joinErr, identity.ErrLockedOut) {
		return joinErr
	}
	return nil
}
