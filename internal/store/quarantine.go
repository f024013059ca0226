package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

const (
	maxQuarantineFiles = 1000
	maxQuarantineBytes = 1 << 30
)

// quarantine keeps corrupt files for diagnosis. Each file name starts with a timestamp, so that
// names sort by age, and ends with as much of the object's name as fits.
type quarantine struct {
	dir      string
	maxBytes int64        // at most maxQuarantineBytes
	files    atomic.Int64 // number of quarantined files
	bytes    atomic.Int64 // total size of quarantined files

	mu   sync.Mutex
	last int64 // timestamp in the newest file's name, in Unix nanoseconds
}

// add quarantines the file at path. transfer is sysfile.Rename, or os.Link to keep the original.
func (q *quarantine) add(path, name string, transfer func(from, to string) error) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.last = max(q.last+1, time.Now().UnixNano())
	flat := strings.ReplaceAll(name, "/", "%2f")
	flat = flat[max(0, len(flat)-200):]
	_ = os.MkdirAll(q.dir, dirMode) // q.dir may have been deleted; if this fails, the transfer call reports the error
	if err := transfer(path, filepath.Join(q.dir, fmt.Sprintf("%019d-%s", q.last, flat))); err != nil {
		return err
	}
	return q.trimLocked(func(string) bool { return false })
}

// remove deletes the files whose object names satisfy match, and the oldest files beyond the
// limits. A file whose name was truncated may not match, in which case it stays until it ages out.
func (q *quarantine) remove(match func(name string) bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.trimLocked(match)
}

func (q *quarantine) trimLocked(match func(name string) bool) error {
	entries, err := os.ReadDir(q.dir)
	if err != nil && !isMissing(err) {
		return err
	}
	files, bytes, full := int64(0), int64(0), false
	for _, e := range slices.Backward(entries) { // newest first
		info, err := e.Info()
		if err != nil {
			continue
		}
		full = full || files == maxQuarantineFiles || bytes+info.Size() > q.maxBytes
		_, flat, _ := strings.Cut(e.Name(), "-")
		if !full && !match(strings.ReplaceAll(flat, "%2f", "/")) {
			files, bytes = files+1, bytes+info.Size()
		} else if err := sysfile.Remove(filepath.Join(q.dir, e.Name())); err != nil && !isMissing(err) {
			return err
		}
	}
	q.files.Store(files)
	q.bytes.Store(bytes)
	return nil
}
