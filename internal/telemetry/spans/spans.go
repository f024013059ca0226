// Package spans records OpenTelemetry spans for requests.
//
// A span starts only under a parent that this process's HTTP handler or gRPC server started, and
// uses that parent's provider. Background work is therefore never traced, there is no global state,
// and the cost without tracing is negligible.
package spans

import (
	"context"
	"net/http"
	"strings"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// scope is the name under which ringmod's own spans appear.
const scope = "github.com/ringmod/ringmod"

// What ringmod's own spans are about.
const (
	Key  = attribute.Key("ringmod.key")  // of the object, as logs call it
	Node = attribute.Key("ringmod.node") // that is asked
)

// Start begins a span under that of ctx; the caller ends it with [End].
func Start(ctx context.Context, kind trace.SpanKind, name string, attrs ...attribute.KeyValue) (context.Context, trace.Span) {
	return trace.SpanFromContext(ctx).TracerProvider().Tracer(scope).
		Start(ctx, name, trace.WithSpanKind(kind), trace.WithAttributes(attrs...))
}

// End ends s with the error that the work has ended with, nil where it went well.
func End(s trace.Span, err error) {
	if err != nil {
		s.SetStatus(codes.Error, err.Error())
	}
	s.End()
}

// Of names the span of ctx, for [Join].
func Of(ctx context.Context) trace.SpanContext { return trace.SpanContextFromContext(ctx) }

// Off returns a context for work that belongs to no request: samplers that follow the parent,
// as the default one does, leave it out.
func Untraced(ctx context.Context) context.Context {
	return trace.ContextWithSpanContext(ctx, trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}}))
}

// Join links the span of ctx to that of the request that has begun the work it waits for.
func Link(ctx context.Context, other trace.SpanContext) {
	if other.IsValid() {
		trace.SpanFromContext(ctx).AddLink(trace.Link{SpanContext: other})
	}
}

// DialOptions send the trace of a request along with the calls of Get that it makes to
// that node, each of which is a span; nil: they send nothing.
func DialOptions(provider trace.TracerProvider, node string) []grpc.DialOption {
	if provider == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithStatsHandler(otelgrpc.NewClientHandler(append(options(provider), otelgrpc.WithSpanAttributes(Node.String(node)))...))}
}

// ServerOptions take up the traces of calls of Get; nil: they take up nothing.
func ServerOptions(provider trace.TracerProvider) []grpc.ServerOption {
	if provider == nil {
		return nil
	}
	return []grpc.ServerOption{grpc.StatsHandler(otelgrpc.NewServerHandler(options(provider)...))}
}

func options(provider trace.TracerProvider) []otelgrpc.Option {
	return []otelgrpc.Option{
		otelgrpc.WithTracerProvider(provider), otelgrpc.WithMeterProvider(noop.NewMeterProvider()), otelgrpc.WithPropagators(propagation.TraceContext{}),
		otelgrpc.WithFilter(func(call *stats.RPCTagInfo) bool {
			return call.FullMethodName == ringmodv1.CacheService_Get_FullMethodName
		}),
	}
}

// Handler begins a span for each request for an object that h answers, as part of the client's trace
// where it has sent one; nil: h itself.
func Handler(provider trace.TracerProvider, h http.Handler) http.Handler {
	if provider == nil {
		return h
	}
	return otelhttp.NewHandler(h, "gateway", otelhttp.WithTracerProvider(provider), otelhttp.WithMeterProvider(noop.NewMeterProvider()),
		otelhttp.WithPropagators(propagation.TraceContext{}),
		otelhttp.WithFilter(func(r *http.Request) bool {
			return strings.Contains(r.URL.Path, "/@") || strings.HasPrefix(r.URL.Path, "/sumdb/")
		}))
}

// Sampled tells whether the request of ctx is traced.
func Sampled(ctx context.Context) bool { return Of(ctx).IsSampled() }
