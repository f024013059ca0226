package egress

import "context"

// WithProbe returns a context for which IsProbe reports true.
func WithProbe(ctx context.Context) context.Context { return context.WithValue(ctx, probeKey{}, true) }
