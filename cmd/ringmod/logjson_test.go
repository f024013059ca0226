package main

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"math"
	"testing"
	"time"
)

func TestJSONLogLinesAreTheSameAsThoseOfSlog(t *testing.T) {
	t.Parallel()
	attrs := []slog.Attr{
		{}, slog.String("", ""), slog.String("s", ""), slog.String("s", "<a href='x'>&~"), slog.String("k\"", "v"),
		slog.String("s", `a"b`), slog.String("s", `a\b`), slog.String("s", "a\nb"), slog.String("s", "\x7f"), slog.String("s", "é\u2028\xff"),
		slog.Int("i", -7), slog.Uint64("u", math.MaxUint64), slog.Bool("b", true), slog.Duration("d", time.Second),
		slog.Any("err", errors.New("failed")), slog.Group("g", "a", 1), slog.Group("empty"),
	}
	for _, f := range []float64{0, -1.5, 1e-7, 1e-6, 0.027, 12, 1e20, 1e21, math.NaN(), math.Inf(1)} {
		attrs = append(attrs, slog.Float64("f", f))
	}
	write := func(h slog.Handler, a slog.Attr) {
		for _, at := range []time.Time{{}, time.Unix(1e9, 0).UTC(), time.Unix(1e9, 1200).In(time.FixedZone("", 3600))} {
			for _, h := range []slog.Handler{h, h.WithAttrs([]slog.Attr{slog.Int("n", 1)}).WithAttrs([]slog.Attr{a}), h.WithGroup("group")} {
				r := slog.NewRecord(at, slog.LevelWarn+1, a.Value.String(), 0)
				r.AddAttrs(a, slog.Int("last", 2))
				if err := h.Handle(t.Context(), r); err != nil {
					t.Error(err)
				}
			}
		}
	}
	for _, a := range attrs {
		var got, want bytes.Buffer
		write(newJSONHandler(&got, slog.LevelInfo), a)
		write(slog.NewJSONHandler(&want, nil), a)
		if got.String() != want.String() {
			t.Errorf("%v: got\n%swant\n%s", a, &got, &want)
		}
	}
}

func BenchmarkAccessLogLine(b *testing.B) {
	r := slog.NewRecord(time.Now(), slog.LevelInfo, "request", 0)
	r.Add("method", "GET", "path", "/example.com/m/@v/v1.0.0.info", "status", 200, "bytes", 193, "duration_ms", 0.027,
		"cache", "hit", "module", "example.com/m", "version", "v1.0.0")
	for name, h := range map[string]slog.Handler{"ours": newJSONHandler(io.Discard, slog.LevelInfo), "slog": slog.NewJSONHandler(io.Discard, nil)} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_ = h.Handle(b.Context(), r)
			}
		})
	}
}
