// Package otlp exports traces to the collector that the OTEL_ variables name.
package otlp

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/version"
)

const traceFlushTimeout = 3 * time.Second

// Start returns a member's tracers, or nil if tracing is off, and a function that flushes and stops them. Invalid
// variables are logged and do not prevent startup.
func Start(ctx context.Context, id, region string, log *slog.Logger) (_ trace.TracerProvider, stop func()) {
	exporter, err := newExporter(ctx, os.Getenv)
	if err != nil {
		log.WarnContext(ctx, "tracing is disabled", "err", err)
	}
	if exporter == nil {
		return nil, func() {}
	}
	res, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		semconv.ServiceName("ringmod"), semconv.ServiceVersion(version.String()), semconv.ServiceInstanceID(id), attribute.String("ringmod.region", region),
	), resource.WithFromEnv()) // last, so that the environment overrides the attributes above
	if err != nil {
		log.WarnContext(ctx, "invalid OTEL_RESOURCE_ATTRIBUTES", "err", err)
	}
	logLimit := rate.Sometimes{Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		logLimit.Do(func() { log.WarnContext(ctx, "cannot export traces", "err", err) })
	}))
	tracers := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(res))
	return tracers, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), traceFlushTimeout)
		defer cancel()
		if err := tracers.Shutdown(ctx); err != nil {
			log.WarnContext(ctx, "cannot flush traces", "err", err)
		}
	}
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
	if endpoint != "" && !isHTTPURL(endpoint) {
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

func isHTTPURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return false
	}
	return u.Scheme == "http" || u.Scheme == "https"
}
