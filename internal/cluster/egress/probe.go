package egress

import "context"

// WithProbe returns a context for which IsProbe reports true.
func WithProbe(ctx context.Context) context.Context { return context.WithValue(ctx, probeKey{}, true) }

type probeKey struct{}

// IsProbe reports whether ctx belongs to a probe of a proxy or checksum database. Such a request
// must not queue, retry or fall back to version control.
func IsProbe(ctx context.Context) bool { return ctx.Value(probeKey{}) != nil }

// Modules that probes request from the proxies. They cannot exist, so the expected response is 404.
const (
	PublicProbe  = "ringmod.invalid/probe"
	PrivateProbe = "ringmod.invalid/private-probe"
)
