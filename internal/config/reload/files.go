package reload

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/work"
)

// WatchEvery is how often Watch reads the files.
const WatchInterval = 5 * time.Second

// Files are PEM files that belong together, such as a certificate and its key. Their methods may be called
// from any goroutine.
type Files struct {
	Names []string
	// Unread puts into words why the file of that place in Names cannot be read.
	WrapError func(i int, err error) error
	// Use takes what the files hold, or returns why that is no good: then what it has taken before
	// stays in use.
	Apply func(contents [][]byte) error

	mu       sync.Mutex // held while Use runs
	contents [][]byte   // that Use has taken last
}

// Reload reads the files at once, and reports whether they hold something new.
func (f *Files) Reload() (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	contents := make([][]byte, len(f.Names))
	for i, name := range f.Names {
		if contents[i], err = textfile.PEM.ReadFile(name); err != nil {
			return false, f.WrapError(i, err)
		}
	}
	if slices.EqualFunc(contents, f.contents, bytes.Equal) {
		return false, nil
	}
	if err := f.Apply(contents); err != nil {
		return false, err
	}
	f.contents = contents
	return true, nil
}

// Watch reloads the files until ctx is done, and calls told after each time. It tells of an error
// once, when it is met again: files are replaced one after the other.
func (f *Files) Watch(ctx context.Context, notify func(changed bool, err error)) {
	lastErr, count := "", 0
	for work.Sleep(ctx, WatchInterval) == nil {
		changed, err := f.Reload()
		switch {
		case err == nil:
			lastErr = ""
		case err.Error() != lastErr:
			lastErr, count = err.Error(), 1
		default:
			count++
		}
		if count != 2 {
			err = nil
		}
		notify(changed, err)
	}
}
