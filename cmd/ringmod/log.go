package main

import (
	"bufio"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
)

// logger returns the logger for --log-level and --log-format, and its writer. Except at debug
// level, the writer holds back startup output; see startupLogDelay.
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
	case format == "text", format == "" && admincmd.IsTerminal(stderr):
		return slog.New(slog.NewTextHandler(batch, opts)), batch, nil
	case format == "json", format == "":
		return slog.New(slog.NewJSONHandler(batch, opts)), batch, nil
	default:
		return nil, nil, settings.Usagef("--log-format %q: must be text or json", o.logFormat)
	}
}

// logDelay limits how long a line is buffered. Batching saves a system call per line.
const logDelay = 100 * time.Millisecond

// startupLogDelay is the longest that log lines are buffered during startup. They are dropped if
// startup fails sooner, so that the error is the only output; a slower startup shows its progress.
const startupLogDelay = 5 * time.Second

// batchWriter buffers log lines for at most b.delay. It is safe for concurrent use.
type batchWriter struct {
	out io.Writer

	mu    sync.Mutex
	delay time.Duration
	buf   *bufio.Writer
	timer *time.Timer // if nil, the next Write schedules a flush
}

func newBatchWriter(w io.Writer) *batchWriter {
	return &batchWriter{out: w, delay: logDelay, buf: bufio.NewWriterSize(w, 64<<10)}
}

// Started ends the startup phase and flushes the buffer. If err is not nil, it drops any lines that
// were held back by startupLogDelay.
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

// Write buffers p, which must consist of whole lines.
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

// flush writes the buffer, and resets it on error (bufio errors are sticky). b.mu must be held.
func (b *batchWriter) flush() {
	if b.buf.Flush() != nil {
		b.buf.Reset(b.out)
	}
}
