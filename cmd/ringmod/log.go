package main

import (
	"bufio"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
)

// logger returns the logger of --log-level and --log-format, and what it writes through. That
// holds back what is logged before it is told that the process has started, unless everything
// is to be seen.
func (o *options) logger(stderr io.Writer) (*slog.Logger, *batchWriter, error) {
	name := o.logLevel
	if strings.EqualFold(name, "warning") {
		name = "warn"
	}
	var level slog.Level
	if err := level.UnmarshalText([]byte(name)); err != nil {
		return nil, nil, settings.Usagef("--log-level %q: must be debug, info, warn or error", name)
	}
	batch, opts, format := newBatchWriter(stderr), &slog.HandlerOptions{Level: level}, strings.ToLower(o.logFormat)
	if level > slog.LevelDebug {
		batch.delay = startupLogDelay
	}
	switch {
	case format == "text", format == "" && operate.IsTerminal(stderr): // people read it
		return slog.New(slog.NewTextHandler(batch, opts)), batch, nil
	case format == "json", format == "":
		return slog.New(slog.NewJSONHandler(batch, opts)), batch, nil
	default:
		return nil, nil, settings.Usagef("--log-format %q: must be text or json", o.logFormat)
	}
}

// logDelay is how long a log line may wait for others, so that a busy gateway
// does not pay a system call for each.
const logDelay = 100 * time.Millisecond

// startDelay is how long the log lines of a start wait for its end: one that fails says why in
// one line. When it takes longer, it is good to see what it does.
const startupLogDelay = 5 * time.Second

// batchWriter collects lines and writes them at least every delay.
type batchWriter struct {
	out io.Writer

	mu    sync.Mutex
	delay time.Duration
	buf   *bufio.Writer
	timer *time.Timer // runs while buf holds something
}

func newBatchWriter(w io.Writer) *batchWriter {
	return &batchWriter{out: w, delay: logDelay, buf: bufio.NewWriterSize(w, 64<<10)}
}

// Started writes what was held back, or drops it when the start has failed.
func (b *batchWriter) Started(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil && b.delay == startupLogDelay {
		b.buf.Reset(b.out)
	}
	b.flush()
	if b.timer != nil {
		b.timer.Stop()
	}
	b.delay, b.timer = logDelay, nil
}

// Write takes one or more whole lines.
func (b *batchWriter) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.timer == nil {
		b.timer = time.AfterFunc(b.delay, b.Flush)
	}
	if b.buf.Available() < len(p) {
		b.flush()
	}
	return b.buf.Write(p)
}

func (b *batchWriter) Flush() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.timer = nil
	b.flush()
}

// flush drops what cannot be written: a bufio.Writer that has failed once would take
// nothing ever after.
func (b *batchWriter) flush() {
	if b.buf.Flush() != nil {
		b.buf.Reset(b.out)
	}
}
