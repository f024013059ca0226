package daemon

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/version"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"golang.org/x/time/rate"
)

const traceFlushTimeout = 3 * time.Second

// setUpTracing exports traces to the collector that the OTEL_ variables name, if any. Invalid
// variables are logged and do not prevent startup.
func (b *base) setUpTracing(ctx context.Context) {
	exporter, err := newExporter(ctx, os.Getenv)
	if err != nil {
		b.log.WarnContext(ctx, "tracing is disabled", "err", err)
	}
	if exporter == nil {
		return
	}
	res, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		semconv.ServiceName("ringmod"), semconv.ServiceVersion(version.String()), semconv.ServiceInstanceID(b.ID), attribute.String("ringmod.region", b.Region),
	), resource.WithFromEnv()) // last, so that the environment overrides the attributes above
	if err != nil {
		b.log.WarnContext(ctx, "invalid OTEL_RESOURCE_ATTRIBUTES", "err", err)
	}
	logLimit := rate.Sometimes{Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		logLimit.Do(func() { b.log.WarnContext(ctx, "cannot export traces", "err", err) })
	}))
	tracers := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(res))
	b.tracers = tracers
	b.closers = append(b.closers, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), traceFlushTimeout)
		defer cancel()
		if err := tracers.Shutdown(ctx); err != nil {
			b.log.WarnContext(ctx, "cannot flush traces", "err", err)
		}
	})
}

// newExporter returns the trace exporter that the OTEL_ variables select, or nil if tracing is off.
func newExporter(ctx context.Context, getenv func(string) string) (sdktrace.SpanExporter, error) {
	kind := getenv("OTEL_TRACES_EXPORTER")
	name, endpoint := "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
	if endpoint == "" {
		name, endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT", getenv("OTEL_EXPORTER_OTLP_ENDPOINT")
	}
	switch {
	case strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true"), kind == "none", kind == "" && endpoint == "":
		return nil, nil
	case kind != "" && kind != "otlp":
		return nil, fmt.Errorf("OTEL_TRACES_EXPORTER is %q; set it to otlp, or to none", kind)
	}
	if u, err := url.Parse(endpoint); endpoint != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		return nil, fmt.Errorf("%s must be an http or https URL, such as http://127.0.0.1:4318", name)
	}
	protocol := cmp.Or(getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), getenv("OTEL_EXPORTER_OTLP_PROTOCOL"), "http/protobuf")
	switch protocol {
	case "http/protobuf":
		return otlptracehttp.New(ctx)
	case "grpc":
		return otlptracegrpc.New(ctx)
	default:
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL is %q; set it to http/protobuf or grpc", protocol)
	}
}
