package sim

import (
	"bytes"
	"fmt"
	"log/slog"
	"sync"
)

// logBuffer collects the logs of all processes of a machine.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// logger returns a logger for m that timestamps lines with the seconds since the world's start.
func (w *World) logger(m *machine) *slog.Logger {
	return slog.New(slog.NewTextHandler(m.logs, &slog.HandlerOptions{
		Level: slog.LevelInfo,
		ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey && len(groups) == 0 {
				return slog.String("t", fmt.Sprintf("%.3f", a.Value.Time().Sub(w.start).Seconds()))
			}
			return a
		},
	})).With("boot", m.boots.Load())
}
