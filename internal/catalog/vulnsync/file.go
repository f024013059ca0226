package vulnsync

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// load reads the file. Its existence records that the database has been used, so it is empty until
// the first snapshot arrives.
func (k *Keeper) load() {
	s, err := readFile(k.cfg.File)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil && !errors.Is(err, errEmpty) {
		k.cfg.Logger.Warn("cannot read the stored vulnerability database, loading it again", "path", k.cfg.File, "err", err)
	}
	k.saved, k.exists = s, true
	if s != nil {
		k.current.Store(k.adopt(context.Background(), s, nil))
	}
	k.used.Store(true)
}

var errEmpty = errors.New("the file is empty")

func readFile(name string) (*vulndb.Snapshot, error) {
	f, err := sysfile.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, vulndb.MaxSize+1))
	if err != nil {
		return nil, err
	}
	if len(data) == 0 {
		return nil, errEmpty
	}
	return vulndb.Decode(data)
}

// save brings the file up to date. After an error the snapshot is only in memory, and the next round
// tries again.
func (k *Keeper) save(ctx context.Context) {
	k.fileMu.Lock()
	defer k.fileMu.Unlock()
	s := k.Current()
	if k.exists && s == k.saved {
		return
	}
	var data []byte
	if s != nil {
		data = s.Bytes()
	}
	err := sysfile.WriteAtomic(k.cfg.File, data, 0o600)
	if err == nil {
		k.saved, k.exists = s, true
	} else if !k.warned {
		k.cfg.Logger.WarnContext(ctx, "cannot store the vulnerability database, keeping it in memory", "path", k.cfg.File, "err", err)
	}
	k.warned = err != nil
}
