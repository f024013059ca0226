// Package reload parses a configuration file again when it changes.
//
// While the file is unreadable or invalid, the last valid content stays in use, or the part of it that
// Config.Salvage returns, and the error is logged once.
package reload

import (
	"bytes"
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

// Config describes a file and how to reload it.
type Config[T any] struct {
	File string
	Max  int64 // size limit in bytes
	// Parse parses the content, which has been converted to UTF-8 with \n line endings. Its errors
	// are shown to the file's author and must not contain secrets.
	Parse func([]byte) (T, error)
	// Salvage, if set, returns what remains in use of the last valid value while the file has the given content,
	// which Parse has rejected. It must not modify valid. An empty file changes nothing, as it may be about to be written.
	Salvage  func(valid T, data []byte) T
	Interval time.Duration // minimum time between checks for changes; if 0, the file is checked on every use
	Logger   *slog.Logger  // optional
	// Optional allows the file to be missing at first. The value is the zero T until it appears.
	Optional bool
	// Always forces parsing even if the file is unchanged, for files that refer to other files.
	Always bool
	// Settle is how long new content must stay unchanged before it is used, so that a partly
	// written file is not loaded. It does not apply to Open, and must not exceed Interval.
	Settle time.Duration
}

var errUnsettled = errors.New("the file may still be changing")

// File holds the parsed content of a file. It is safe for concurrent use.
type File[T any] struct {
	cfg       Config[T]
	opened    time.Time
	value     atomic.Pointer[T]
	lastCheck atomic.Int64      // time of the last check, in nanoseconds since File.opened
	mu        sync.Mutex        // guards the fields below and writes to value
	valid     *T                // the last result of Parse
	loaded    os.FileInfo       // the file from which valid was parsed
	salvaged  [sha256.Size]byte // the hash of the invalid content that value is for, if it differs from valid
	failure   string            // the last logged error; empty after a successful reload
	pending   [sha256.Size]byte // the hash of the last content that was read but not yet loaded
}

// Open reads the file for the first time. Its errors name the file.
func Open[T any](cfg Config[T]) (*File[T], error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	f := &File[T]{cfg: cfg, opened: time.Now()}
	return f, f.read()
}

// Current returns the parsed content, after checking the file for changes if a check is due. It
// returns the zero T if f is nil. It must not be called if Open failed.
func (f *File[T]) Current(ctx context.Context) (value T) {
	if f == nil {
		return value
	}
	now := time.Since(f.opened)
	if last := f.lastCheck.Load(); now-time.Duration(last) >= f.cfg.Interval && f.lastCheck.CompareAndSwap(last, int64(now)) || f.cfg.Interval == 0 {
		f.reload(ctx)
	}
	return *f.value.Load()
}

// Failure returns the last reload error, or "" if there was none or a reload has since succeeded.
func (f *File[T]) Failure() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failure
}

// Check reloads the file if a check is due, and then returns [File.Failure]. It returns "" if f is nil.
func (f *File[T]) Check(ctx context.Context) string {
	if f == nil {
		return ""
	}
	f.Current(ctx)
	return f.Failure()
}

func (f *File[T]) reload(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.read()
	switch {
	case errors.Is(err, errUnsettled):
		f.lastCheck.Store(int64(time.Since(f.opened) - f.cfg.Interval + f.cfg.Settle)) // the next check is due after Settle
	case err == nil && f.failure != "":
		f.failure = ""
		f.cfg.Logger.InfoContext(ctx, "file is valid again", "path", f.cfg.File)
	case err != nil && err.Error() != f.failure:
		f.failure = err.Error()
		if f.value.Load() == f.valid || f.valid == nil {
			f.cfg.Logger.ErrorContext(ctx, "cannot reload file, keeping its previous content", "path", f.cfg.File, "err", err)
		} else {
			f.cfg.Logger.ErrorContext(ctx, "cannot reload file, keeping only the previous entries that it still has", "path", f.cfg.File, "err", err)
		}
	}
}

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
		f.value.Store(f.valid) // the file may have been moved back over an invalid one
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
		f.salvage(data)
		return fmt.Errorf("%s: %w", f.cfg.File, err)
	}
	f.value.Store(&value)
	f.valid, f.loaded, f.pending = &value, info, [sha256.Size]byte{}
	return nil
}

func (f *File[T]) salvage(data []byte) {
	if f.cfg.Salvage == nil || f.valid == nil || len(bytes.TrimSpace(data)) == 0 {
		return
	}
	if sum := sha256.Sum256(data); sum != f.salvaged || f.value.Load() == f.valid {
		f.value.Store(new(f.cfg.Salvage(*f.valid, data)))
		f.salvaged = sum
	}
}

// settled reports whether data is safe to load: it equals the previous read, or the file is at
// least Settle old. Without the age test, the first use after a long pause would get old content.
func (f *File[T]) settled(data []byte) bool {
	previous := f.pending
	f.pending = sha256.Sum256(data)
	info, err := os.Stat(f.cfg.File)
	return err == nil && (f.pending == previous || time.Since(info.ModTime()) >= f.cfg.Settle)
}

// Read reads a file of at most limit bytes and converts it to UTF-8 with \n line endings.
func Read(name string, limit int64) ([]byte, error) {
	data, err := textfile.Limit{Bytes: limit, Kind: "this kind of file"}.ReadFile(name)
	return textfile.Decode(data), err
}

// ReadableByAll reports whether the file is world-readable. It returns false on Windows.
func ReadableByAll(name string) bool {
	info, err := os.Stat(name)
	return err == nil && runtime.GOOS != "windows" && info.Mode()&0o004 != 0
}
