package polite

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
)

// Enter calls EnterWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (h *Host) Enter(ctx context.Context, large bool, deadline time.Time) (leave func(), err error) {
	return h.EnterWith(ctx, large, deadline, call.FromContext(ctx))
}

// Turn calls TurnWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (h *Host) Turn(ctx context.Context, deadline time.Time) error {
	return h.TurnWith(ctx, deadline, call.FromContext(ctx))
}

// Pass calls PassWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (h *Host) Pass(ctx context.Context, deadline time.Time) error {
	return h.PassWith(ctx, deadline, call.FromContext(ctx))
}

// WithBackground marks ctx as work for which no client is waiting, so that robots.txt applies.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func WithBackground(ctx context.Context) context.Context {
	o := call.FromContext(ctx).Promoted()
	o.Purpose = purpose.Audit
	return call.NewContext(ctx, o)
}
