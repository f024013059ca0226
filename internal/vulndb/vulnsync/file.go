package vulnsync

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// snapshotFile stores a snapshot. It is not safe for concurrent use.
type snapshotFile struct {
	path string
	log  *slog.Logger

	saved  *vulndb.Snapshot // the content; nil if the file has no snapshot
	exists bool
	warned bool // the last write failed
}

// load returns the stored snapshot, or nil.
func (f *snapshotFile) load() *vulndb.Snapshot {
	s, err := readFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		f.log.Warn("cannot read the stored vulnerability database, loading it again", "path", f.path, "err", err)
	}
	f.saved, f.exists = s, true
	return s
}

// readFile returns nil for an empty file.
func readFile(name string) (*vulndb.Snapshot, error) {
	f, err := sysfile.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, vulndb.MaxSize+1))
	if err != nil || len(data) == 0 {
		return nil, err
	}
	return vulndb.Decode(data)
}

// save stores s, or an empty file if s is nil. After an error, the next call tries again.
func (f *snapshotFile) save(ctx context.Context, s *vulndb.Snapshot) {
	if f.exists && s == f.saved {
		return
	}
	var data []byte
	if s != nil {
		data = s.Bytes()
	}
	err := sysfile.WriteAtomic(f.path, data, 0o600)
	if err == nil {
		f.saved, f.exists = s, true
	} else if !f.warned {
		f.log.WarnContext(ctx, "cannot store the vulnerability database, keeping it in memory", "path", f.path, "err", err)
	}
	f.warned = err != nil
}

// load reads the node's file. Its existence records that the database has been used, so it is empty
// until the first snapshot arrives.
func (u *Updater) load() {
	if s := u.file.load(); s != nil {
		u.current.Store(u.adopt(context.Background(), s, nil))
	}
	u.used.Store(u.file.exists || u.cfg.Eager)
}

func (u *Updater) save(ctx context.Context) {
	u.storeMu.Lock()
	defer u.storeMu.Unlock()
	u.file.save(ctx, u.Current())
}
