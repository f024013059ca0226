package store

import (
	"io/fs"
	"os"
	"syscall"
	"time"
)

func identityOf(info fs.FileInfo) identity {
	st := info.Sys().(*syscall.Stat_t) //nolint:errcheck // package os always returns this type here
	return identity{inode: st.Ino, size: st.Size, changed: time.Unix(st.Ctimespec.Unix())}
}

func readOnce(*os.File) {}

func uncache(*os.File) {}

// blockSize returns the unit of st's block counts.
func blockSize(st *syscall.Statfs_t) uint64 { return uint64(st.Bsize) }
