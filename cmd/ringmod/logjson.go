package main

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"
)

// jsonHandler writes the same lines as slog.JSONHandler. It formats records that have only numbers
// and plain ASCII strings itself, in about half the time, because every request logs such a record.
type jsonHandler struct {
	slog.Handler // formats all other records

	out   io.Writer // must be safe for concurrent use
	attrs []byte    // the formatted attributes from WithAttrs
}

func newJSONHandler(out io.Writer, level slog.Level) slog.Handler {
	return &jsonHandler{Handler: slog.NewJSONHandler(out, &slog.HandlerOptions{Level: level}), out: out}
}

// WithAttrs implements slog.Handler.
func (h *jsonHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	general, line := h.Handler.WithAttrs(attrs), jsonLine{text: slices.Clone(h.attrs)}
	for _, a := range attrs {
		if !line.add(a) {
			return general
		}
	}
	return &jsonHandler{Handler: general, out: h.out, attrs: line.text}
}

var jsonLines = sync.Pool{New: func() any { return new(jsonLine) }}

// Handle implements slog.Handler.
func (h *jsonHandler) Handle(ctx context.Context, r slog.Record) error {
	line := jsonLines.Get().(*jsonLine) //nolint:errcheck // the pool holds only this type
	defer jsonLines.Put(line)
	line.text = append(line.text[:0], `{"time":"`...)
	line.text = append(r.Time.AppendFormat(line.text, time.RFC3339Nano), '"')
	ok := !r.Time.IsZero() && line.add(slog.String(slog.LevelKey, r.Level.String())) && line.add(slog.String(slog.MessageKey, r.Message))
	line.text = append(line.text, h.attrs...)
	r.Attrs(func(a slog.Attr) bool {
		ok = ok && line.add(a)
		return ok
	})
	if !ok {
		return h.Handler.Handle(ctx, r)
	}
	line.text = append(line.text, "}\n"...)
	_, err := h.out.Write(line.text)
	return err
}

type jsonLine struct{ text []byte }

// add appends a comma and a. If it returns false, a needs slog's formatting and l is unusable.
func (l *jsonLine) add(a slog.Attr) bool {
	b := append(append(append(l.text, `,"`...), a.Key...), `":`...)
	ok := isPlainASCII(a.Key)
	switch v := a.Value; v.Kind() {
	case slog.KindString:
		b = append(append(append(b, '"'), v.String()...), '"')
		ok = ok && isPlainASCII(v.String())
	case slog.KindInt64:
		b = strconv.AppendInt(b, v.Int64(), 10)
	case slog.KindFloat64:
		f := v.Float64()
		b = strconv.AppendFloat(b, f, 'f', -1, 64)
		ok = ok && f >= 1e-6 && f < 1e21 // encoding/json uses an exponent outside this range
	default:
		return false
	}
	l.text = b
	return ok
}

// isPlainASCII reports whether s is ASCII and needs no escapes in a JSON string.
func isPlainASCII(s string) bool {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return false
		}
	}
	return true
}
