package call

import (
	"context"
	"reflect"

	"github.com/ringmod/ringmod/internal/target"
)

// Scope holds the options of one view of a component. It must be the first field of a struct
// that can be copied. Exported types embed it under an unexported alias.
type Scope struct{ options *Options }

// Scoped is a pointer to a struct that embeds a Scope.
type Scoped interface{ callScope() *Scope }

func (s *Scope) callScope() *Scope { return s }

// With returns a view of c that shares its state, and whose methods follow o. It returns nil for nil.
func With[T any, P interface {
	*T
	Scoped
}](c P, o Options) P {
	if c == nil {
		return nil
	}
	view := P(new(*c))
	view.callScope().options = &o
	return view
}

// Of returns the options of a view. Any other value of the component may have been called from outside the product, so ctx applies.
func Of(ctx context.Context, c Scoped) Options {
	if o := c.callScope().options; o != nil {
		return *o
	}
	return FromContext(ctx)
}

// Pass is With for a component behind an exported interface. An outside implementation gets the options
// in the returned context instead, so they also reach a component that it wraps.
func Pass[I any](ctx context.Context, c I, o Options) (context.Context, I) {
	v := reflect.ValueOf(c)
	if _, ok := any(c).(Scoped); !ok || v.Kind() != reflect.Pointer || v.IsNil() || v.Type().Elem().Field(0).Type != reflect.TypeFor[Scope]() {
		return Carry(ctx, func(carried *Options) { *carried = o }), c
	}
	view := reflect.New(v.Type().Elem())
	view.Elem().Set(v.Elem())
	view.Interface().(Scoped).callScope().options = &o //nolint:errcheck // view has the type of c
	return ctx, view.Interface().(I)                   //nolint:errcheck // likewise
}

type optionsKey struct{}

// Carry returns a context with modified options. It is only for adapters and deprecated functions.
func Carry(ctx context.Context, modify func(*Options)) context.Context {
	o := FromContext(ctx)
	modify(&o)
	return context.WithValue(ctx, optionsKey{}, o)
}

// FromContext returns the options that Carry has set.
func FromContext(ctx context.Context) Options {
	o, _ := ctx.Value(optionsKey{}).(Options)
	return o
}

// Remote is sumdb.Remote with options.
type Remote func(ctx context.Context, t target.Target, o Options) ([]byte, error)

// Fetch implements sumdb.Remote.
func (r Remote) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	return r(ctx, t, FromContext(ctx))
}

// RemoteOf adapts a sumdb.Remote, which may be nil.
func RemoteOf(r interface {
	Fetch(ctx context.Context, t target.Target) ([]byte, error)
},
) Remote {
	if own, ok := r.(Remote); ok || r == nil {
		return own
	}
	return func(ctx context.Context, t target.Target, o Options) ([]byte, error) {
		ctx, r := Pass(ctx, r, o)
		return r.Fetch(ctx, t)
	}
}
