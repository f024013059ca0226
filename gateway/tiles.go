package gateway

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

// tileLogInterval is the period over which a client's tile requests share one log line.
const tileLogInterval = time.Minute

// tileLog aggregates the access log lines of checksum database tiles. The go command reads dozens
// of tiles per module, and their individual lines are noise.
type tileLog struct {
	log *slog.Logger

	mu   sync.Mutex
	sums map[tileKey]*tileSum
}

// tileKey identifies the requests that share a log line.
type tileKey struct{ db, remote, reader string }

type tileSum struct {
	requests, bytes int64
	timer           *time.Timer
}

// add counts x if it is a successful tile request, and reports whether it did. If so, x needs no
// log line of its own.
func (s *tileLog) add(x *exchange) bool {
	if x.kind != uint8(target.SumdbTile) || x.status >= http.StatusBadRequest || x.aborted {
		return false
	}
	key := tileKey{x.target.DB, x.remote(), x.reader}
	s.mu.Lock()
	defer s.mu.Unlock()
	sum := s.sums[key]
	if sum == nil {
		sum = &tileSum{timer: time.AfterFunc(tileLogInterval, func() { s.flush(key) })}
		s.sums[key] = sum
	}
	sum.requests++
	sum.bytes += x.bytes
	return true
}

// flush writes the pending log line for key, if any.
func (s *tileLog) flush(key tileKey) {
	s.mu.Lock()
	sum := s.sums[key]
	delete(s.sums, key)
	s.mu.Unlock()
	if sum == nil {
		return
	}
	sum.timer.Stop()
	attrs := []slog.Attr{
		slog.String("path", "/sumdb/"+key.db+"/tile"), slog.Int64("requests", sum.requests), slog.Int64("bytes", sum.bytes), slog.String("remote", key.remote),
	}
	if key.reader != "" {
		attrs = append(attrs, slog.String("reader", key.reader))
	}
	s.log.LogAttrs(context.Background(), slog.LevelInfo, "tiles served", attrs...)
}

// flushAll writes all pending log lines.
func (s *tileLog) flushAll() {
	s.mu.Lock()
	var all []tileKey
	for key := range s.sums {
		all = append(all, key)
	}
	s.mu.Unlock()
	for _, key := range all {
		s.flush(key)
	}
}
