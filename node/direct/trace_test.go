package direct_test

import (
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

func TestGitAndTheGoCommandAreTracedAsChildSpans(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit(map[string]string{"go.mod": mod1}, "v1.0.0")
	d, _ := newDirect(t, r, nil)
	seen := tracetest.NewSpanRecorder()
	ctx, request := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(seen)).Tracer("test").Start(t.Context(), "request")
	resp, err := d.Fetch(ctx, target.MustParse(repo+"/@v/main.info"), cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	children := map[string]bool{}
	for _, s := range seen.Ended() {
		children[s.Name()] = s.Parent().SpanID() == request.SpanContext().SpanID()
	}
	if !children["git"] || !children["go"] {
		t.Errorf("got the child spans %v", children)
	}
}
