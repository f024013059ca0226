// Package reload parses a configuration file again when it changes.
//
// While the file is unreadable or invalid, the last valid content stays in use and the error is
// logged once.
package reload

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// Config says what to read.
type Config[T any] struct {
	File string
	Max  int64 // bytes; a larger file is refused
	// Parse returns what the text means, which is UTF-8 with \n at the end of lines however
	// the file was saved. Its errors are made for the file's author and hold no secret.
	Parse    func([]byte) (T, error)
	Interval time.Duration // how often to look at most; 0 = at each use
	Logger   *slog.Logger  // nil = silent
	// Optional files may be missing at first, and say nothing (the zero T) until they appear.
	Optional bool
	// Always has Parse called at each look, as the text names other files.
	Always bool
	// Settle is how long a change must last before it is used, so that a file that is being written
	// in place is not loaded in part. It does not apply to Open, and must not exceed Every.
	Settle time.Duration
}

// errUnsettled means that the file changed less than Config.Settle ago.
var errUnsettled = errors.New("the file may still be changing")

// File is a file and what it says. Its methods may be called from any goroutine.
type File[T any] struct {
	cfg       Config[T]
	opened    time.Time
	value     atomic.Pointer[T]
	lastCheck atomic.Int64      // nanoseconds after opened
	mu        sync.Mutex        // guards what follows, and is held to replace value
	loaded    os.FileInfo       // of value
	failure   string            // that was logged
	pending   [sha256.Size]byte // the hash of the last changed content that was read
}

// Open reads the file for the first time. Its errors name the file.
func Open[T any](cfg Config[T]) (*File[T], error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	f := &File[T]{cfg: cfg, opened: time.Now()}
	return f, f.read()
}

// Now returns what the file says; the zero T for nil. It must have been opened without an error.
func (f *File[T]) Current(ctx context.Context) (value T) {
	if f == nil {
		return value
	}
	now := time.Since(f.opened)
	if last := f.lastCheck.Load(); now-time.Duration(last) >= f.cfg.Interval && f.lastCheck.CompareAndSwap(last, int64(now)) || f.cfg.Interval == 0 {
		f.check(ctx)
	}
	return *f.value.Load()
}

// Failure returns why the last reload failed, or "" if the file's current content is in use.
func (f *File[T]) Failure() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failure
}

func (f *File[T]) check(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.read()
	switch {
	case errors.Is(err, errUnsettled):
		f.lastCheck.Store(int64(time.Since(f.opened) - f.cfg.Interval + f.cfg.Settle)) // the next look is due after Settle
	case err == nil && f.failure != "":
		f.failure = ""
		f.cfg.Logger.InfoContext(ctx, "file is valid again", "path", f.cfg.File)
	case err != nil && err.Error() != f.failure:
		f.failure = err.Error()
		f.cfg.Logger.ErrorContext(ctx, "cannot reload file, keeping its previous content", "path", f.cfg.File, "err", err)
	}
}

// read reads the file unless it is the one that was read.
func (f *File[T]) read() error {
	info, err := os.Stat(f.cfg.File)
	if f.cfg.Optional && f.loaded == nil && errors.Is(err, fs.ErrNotExist) {
		f.value.Store(new(T))
		return nil
	}
	if err != nil {
		return err
	}
	if f.loaded != nil && !f.cfg.Always && os.SameFile(info, f.loaded) && info.Size() == f.loaded.Size() && info.ModTime().Equal(f.loaded.ModTime()) {
		return nil
	}
	data, err := Read(f.cfg.File, f.cfg.Max)
	if err != nil {
		return err
	}
	if f.loaded != nil && f.cfg.Settle > 0 && !f.settled(data) {
		return errUnsettled
	}
	value, err := f.cfg.Parse(data)
	if err != nil {
		return fmt.Errorf("%s: %w", f.cfg.File, err)
	}
	f.value.Store(&value)
	f.loaded, f.pending = info, [sha256.Size]byte{}
	return nil
}

// settled reports whether data, which was just read, equals the previous read or is older than
// Settle. The second test spares the first use after an idle period the outdated content.
func (f *File[T]) settled(data []byte) bool {
	previous := f.pending
	f.pending = sha256.Sum256(data)
	info, err := os.Stat(f.cfg.File)
	return err == nil && (f.pending == previous || time.Since(info.ModTime()) >= f.cfg.Settle)
}

// Read returns the text of a file of at most limit bytes, as Config.Parse gets it.
func Read(name string, limit int64) ([]byte, error) {
	data, err := textfile.Limit{Bytes: limit, Kind: "this kind of file"}.ReadFile(name)
	return textfile.Decode(data), err
}

// ReadableByAll reports whether every account of the machine may read the file.
func ReadableByAll(name string) bool {
	info, err := os.Stat(name)
	return err == nil && runtime.GOOS != "windows" && info.Mode()&0o004 != 0
}
