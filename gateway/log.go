package gateway

import (
	"cmp"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
)

func accessLogger(cfg Config) *slog.Logger {
	l := cfg.Logger
	l = cmp.Or(l, slog.New(slog.DiscardHandler))
	if cfg.Region != "" {
		l = l.With("region", cfg.Region)
	}
	if cfg.Node != "" {
		l = l.With("node", cfg.Node)
	}
	return l
}

const (
	maxLoggedPath = 1 << 10
	slowRequest   = time.Second // the duration from which a log line says where the time went
)

// waitsForSource reports whether the response may depend on a fetch.
func (x *exchange) waitsForSource() bool { return len(x.fetches) > 0 && x.outcome != hit }

func milliseconds(key string, d time.Duration) slog.Attr {
	return slog.Float64(key, float64(d.Microseconds())/1e3)
}

// logRequest writes the access log line. It omits the query, which may contain credentials.
func (g *Gateway) logRequest(x *exchange, took time.Duration) {
	level := levelOf(x)
	ctx := x.r.Context()
	if !g.log.Enabled(ctx, level) || g.tiles.add(x) {
		return
	}
	path := x.r.URL.Path
	path = path[:min(len(path), maxLoggedPath)]
	attrs := make([]slog.Attr, 0, 12)
	attrs = append(attrs,
		slog.String("method", x.r.Method),
		slog.String("path", path),
		slog.Int("status", x.status),
		slog.Int64("bytes", x.bytes),
		milliseconds("duration_ms", took),
		slog.String("cache", x.outcome.String()))
	if took >= slowRequest && (x.waitsForSource() || x.queueTime() > 0) {
		queued := x.queueTime()
		attrs = append(attrs, milliseconds("queue_ms", queued), milliseconds("source_ms", max(took-queued-x.writeTime, 0)))
	}
	if host := x.throttledBy(); host != "" {
		attrs = append(attrs, slog.String("throttled_by", host))
	}
	if took >= slowRequest {
		attrs = append(attrs, milliseconds("client_ms", x.writeTime))
	}
	if x.target.Path != "" {
		attrs = append(attrs, slog.String("module", x.target.Path))
	}
	if x.target.Version != "" {
		attrs = append(attrs, slog.String("version", x.target.Version))
	}
	attrs = append(attrs, slog.String("remote", x.remote))
	if x.reader != "" {
		attrs = append(attrs, slog.String("reader", x.reader))
	}
	if v := x.verdict; v != nil {
		attrs = append(attrs, slog.String("decision", v.Result()), slog.String("rule_kind", v.Kind.String()), slog.Int("rule_line", v.Line))
	}
	if span := spanOf(x.r); span.IsValid() {
		attrs = append(attrs, slog.String("trace_id", span.TraceID().String()))
	}
	if x.err != nil {
		attrs = append(attrs, slog.String("err", errorWithCause(x.err)))
	}
	// Logger.LogAttrs would also read the clock and walk the stack.
	record := slog.NewRecord(x.start.Add(took), level, "request", 0)
	record.AddAttrs(attrs...)
	_ = g.log.Handler().Handle(ctx, record)
}

func (x *exchange) trace() {
	span := trace.SpanFromContext(x.r.Context())
	if !span.IsRecording() {
		return
	}
	span.SetAttributes(attribute.String("ringmod.cache", x.outcome.String()), spans.Key.String(x.target.String()))
	if x.err != nil {
		span.SetAttributes(attribute.String("ringmod.err", errorWithCause(x.err)))
	}
}

// errorWithCause returns the text of err followed by its cause, which error responses omit.
func errorWithCause(err error) string {
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok || e.Err == nil || e.Text == "" {
		return err.Error()
	}
	return err.Error() + ": " + e.Err.Error()
}

func levelOf(x *exchange) slog.Level {
	switch {
	case x.status == statusClientGone && x.queueTime() >= slowRequest: // a proxy or CI job may have timed out
		return slog.LevelInfo
	case x.kind == kindHealth, x.status == statusClientGone, x.routine && x.status < http.StatusBadRequest:
		return slog.LevelDebug
	case x.ignored:
		return slog.LevelInfo
	case x.status == http.StatusNotImplemented: // see oidc.ErrNoExchange
		return slog.LevelInfo
	case x.status >= http.StatusInternalServerError && x.status != http.StatusServiceUnavailable:
		return slog.LevelError
	case x.status == http.StatusServiceUnavailable, x.aborted && !x.abandoned():
		return slog.LevelWarn
	default:
		return slog.LevelInfo
	}
}

// spanOf returns the span in r's context or Traceparent header, or an invalid span if it has none.
func spanOf(r *http.Request) trace.SpanContext {
	if own := spans.Of(r.Context()); own.IsValid() || r.Header["Traceparent"] == nil {
		return own
	}
	return spans.Of(propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header)))
}
