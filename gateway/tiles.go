package gateway

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

// tilesTogether is how long the requests of a client for tiles go on one access line.
const tileLogInterval = time.Minute

// tiles sums up access lines: a go command reads dozens of tiles of a checksum database for
// each module, which say nothing one by one.
type tileLog struct {
	log *slog.Logger

	mu   sync.Mutex
	sums map[tileKey]*tileSum
}

// tileReader is what requests on one line have in common.
type tileKey struct{ db, remote, reader string }

type tileSum struct {
	requests, bytes int64
	timer           *time.Timer
}

// take counts a request that has gone well, and tells whether it needs no line of its own.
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

// write writes the line of a client, unless that has happened.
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

// writeAll writes the lines that are not due yet.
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
