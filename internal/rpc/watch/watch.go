// Package watch applies the cluster-wide state that gateways receive in WatchView messages.
//
// A gateway subscribes through member.Follower (--view-from) or purge.Follower (--join). Both pass
// each message to the same Handler, so new state needs only a field and a case here.
package watch

import (
	"context"
	"log/slog"

	"github.com/ringmod/ringmod/internal/cluster/refresh"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Handler lists the receivers of the state. Nil receivers are skipped; Logger is required.
type Handler struct {
	OnPrivate    func(patterns string) // the node's private module patterns
	OnArchive    func(exists bool)     // whether the node has an archive
	OnTombstones func(ctx context.Context, tombstones []*ringmodv1.Tombstone)
	Refreshes    *refresh.Orders
	Logger       *slog.Logger
}

// Handle applies one message. Settings come first, because a gateway assumes that it has them
// once OnTombstones has been called.
func (h Handler) Handle(ctx context.Context, msg *ringmodv1.WatchViewResponse) {
	if h.OnPrivate != nil {
		h.OnPrivate(msg.GetPrivate())
	}
	if h.OnArchive != nil {
		h.OnArchive(msg.GetArchive())
	}
	if h.OnTombstones != nil {
		h.OnTombstones(ctx, msg.GetTombstones())
	}
	h.Refreshes.Hear(ctx, h.Logger, msg.GetRefreshes())
}
