package vulnsync

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
)

// catchUpWait is how long a restarted gateway waits for a node before it uses its stored copy, which
// lacks the records that were added while the gateway was down.
const catchUpWait = 5 * time.Second

// Persist makes f keep its copy in a file while needed reports true, and restores the copy from that
// file. It must be called before f is used.
func (f *Follower) Persist(path string, needed func() bool) {
	f.file, f.needed = snapshotFile{path: path, log: f.cluster.Logger}, needed
	if !needed() {
		_ = sysfile.Remove(path) // there is usually none
		return
	}
	s := f.file.load()
	if s == nil {
		return
	}
	f.current.Store(s)
	f.used.Store(true)
	f.caughtUp = work.NewLatch()
	if slices.ContainsFunc(s.Databases(), isUnread) {
		// The copy may be an amendment, which is dated a nanosecond after the snapshot from the nodes.
		f.amended.Store(&amendment{original: s.WithChecked(s.Meta().Checked.Add(-time.Nanosecond)), result: s})
	}
}

// Current returns the snapshot, or nil. It does not block and does not count as use.
func (f *Follower) Current() *vulndb.Snapshot {
	if !f.caughtUp.IsOpen() {
		return nil
	}
	return f.current.Load()
}

// Snapshot returns the snapshot. The first call starts loading it, and calls wait up to 30 s for that.
// Errors wrap [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (f *Follower) Snapshot(ctx context.Context) (*vulndb.Snapshot, error) {
	if f.caughtUp.Wait(ctx) != nil {
		return nil, errLoading
	}
	return f.replica.Snapshot(ctx)
}

// save brings the file up to date, or removes it if there is no copy to keep.
func (f *Follower) save(ctx context.Context) {
	if f.needed == nil {
		return
	}
	if s := f.current.Load(); s != nil && f.needed() {
		_ = os.MkdirAll(filepath.Dir(f.file.path), 0o700) // the write reports a failure
		f.file.save(ctx, s)
	} else if f.file.exists {
		err := sysfile.Remove(f.file.path)
		f.file.exists = err != nil && !errors.Is(err, fs.ErrNotExist)
	}
}
