package call

import (
	"context"
	"testing"
)

type prober interface {
	isProbe(ctx context.Context) bool
}

type component struct{ Scope }

func (c *component) isProbe(ctx context.Context) bool { return Of(ctx, c).Probe }

func TestOptionsReachOnlyTheViewAndPassThroughOutsideWrappers(t *testing.T) {
	t.Parallel()
	shared := &component{}
	for i, c := range []prober{shared, &struct{ *component }{shared}, struct{ prober }{shared}} {
		ctx, view := Pass(t.Context(), c, Options{Probe: true})
		if !view.isProbe(ctx) || shared.isProbe(t.Context()) || (ctx == t.Context()) != (i == 0) {
			t.Errorf("%T: view %v, original %v, context %v", c, view.isProbe(ctx), shared.isProbe(t.Context()), ctx)
		}
	}
	if With(shared, Options{}).isProbe(Carry(t.Context(), func(o *Options) { o.Probe = true })) {
		t.Error("a context overrides the options of a view")
	}
}
