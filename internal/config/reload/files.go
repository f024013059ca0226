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
const WatchEvery = 5 * time.Second

// Files are PEM files that belong together, such as a certificate and its key. Their methods may be called
// from any goroutine.
type Files struct {
	Names []string
	// Unread puts into words why the file of that place in Names cannot be read.
	Unread func(i int, err error) error
	// Use takes what the files hold, or returns why that is no good: then what it has taken before
	// stays in use.
	Use func(texts [][]byte) error

	mu    sync.Mutex // held while Use runs
	texts [][]byte   // that Use has taken last
}

// Reload reads the files at once, and reports whether they hold something new.
func (f *Files) Reload() (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	texts := make([][]byte, len(f.Names))
	for i, name := range f.Names {
		if texts[i], err = textfile.PEM.ReadFile(name); err != nil {
			return false, f.Unread(i, err)
		}
	}
	if slices.EqualFunc(texts, f.texts, bytes.Equal) {
		return false, nil
	}
	if err := f.Use(texts); err != nil {
		return false, err
	}
	f.texts = texts
	return true, nil
}

// Watch reloads the files until ctx is done, and calls told after each time. It tells of an error
// once, when it is met again: files are replaced one after the other.
func (f *Files) Watch(ctx context.Context, told func(changed bool, err error)) {
	failure, times := "", 0
	for work.Sleep(ctx, WatchEvery) == nil {
		changed, err := f.Reload()
		switch {
		case err == nil:
			failure = ""
		case err.Error() != failure:
			failure, times = err.Error(), 1
		default:
			times++
		}
		if times != 2 {
			err = nil
		}
		told(changed, err)
	}
}
