//go:build linux || darwin

package store

import (
	"io/fs"
	"syscall"
)

func spaceOf(dir string) (space, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return space{}, err
	}
	return spaceIn(&st), nil
}

func spaceIn(st *syscall.Statfs_t) space {
	size := blockSize(st)
	return space{used: int64((st.Blocks - st.Bfree) * size), free: int64(st.Bavail * size), inodes: newInodes(st.Files, st.Ffree)}
}

// allocated returns the disk space that a file occupies, which may be less than its size.
func allocated(info fs.FileInfo) int64 {
	const block = 512
	st := info.Sys().(*syscall.Stat_t) //nolint:errcheck // package os always returns this type here
	return st.Blocks * block
}
