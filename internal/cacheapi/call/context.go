package call

import "context"

type optionsKey struct{}

// NewContext returns a context that carries o through a deprecated method or interface, which has
// no parameter for it. ringmod's own components do not call each other through those.
func NewContext(ctx context.Context, o Options) context.Context {
	return context.WithValue(ctx, optionsKey{}, o)
}

// FromContext returns the options from NewContext, or the zero value.
func FromContext(ctx context.Context) Options {
	o, _ := ctx.Value(optionsKey{}).(Options)
	return o
}
