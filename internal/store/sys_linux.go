package store

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// readOnce advises the kernel that f will be read only once, so that it does not displace other
// files from the page cache. Kernels before 6.3 ignore the advice.
func readOnce(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_NOREUSE) }

// uncache drops f's clean pages from the page cache, so that the next read goes to the disk.
func uncache(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

func identityOf(info fs.FileInfo) identity {
	st := info.Sys().(*syscall.Stat_t) //nolint:errcheck // package os always returns this type here
	return identity{inode: st.Ino, size: st.Size, changed: time.Unix(st.Ctim.Unix())}
}

// blockSize returns the unit of st's block counts: f_frsize if it is set, because f_bsize is then
// only the preferred transfer size. For example, virtiofs in Docker Desktop reports an f_frsize of
// 4 KiB and an f_bsize of 1 MiB.
func blockSize(st *syscall.Statfs_t) uint64 {
	if st.Frsize != 0 {
		return uint64(st.Frsize)
	}
	return uint64(st.Bsize)
}
