package spans

import (
	"testing"

	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func TestUntracedContextRecordsNoSpans(t *testing.T) {
	t.Parallel()
	spans := tracetest.NewSpanRecorder()
	tracer := trace.NewTracerProvider(trace.WithSpanProcessor(spans)).Tracer("test")
	for name, traced := range map[string]bool{"of a request": true, "of none": false} {
		parent := t.Context()
		if !traced {
			parent = Untraced(parent)
		}
		_, span := tracer.Start(parent, name)
		span.End()
	}
	if all := spans.Ended(); len(all) != 1 || all[0].Name() != "of a request" {
		t.Errorf("%d spans were recorded, want the one of a request", len(all))
	}
}
