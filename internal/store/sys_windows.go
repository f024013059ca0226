package store

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/windows"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// full returns the errors that indicate a full disk. This package itself can return ENOSPC.
func full() []error {
	return []error{syscall.ENOSPC, syscall.EDQUOT, windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED}
}

// failing returns the errors that indicate an unwritable or unreadable disk.
func failing() []error {
	return []error{
		syscall.EIO, syscall.EROFS, windows.ERROR_WRITE_PROTECT, windows.ERROR_NOT_READY, windows.ERROR_CRC, windows.ERROR_SEEK, windows.ERROR_SECTOR_NOT_FOUND,
		windows.ERROR_WRITE_FAULT, windows.ERROR_READ_FAULT, windows.ERROR_GEN_FAILURE, windows.ERROR_DEV_NOT_EXIST, windows.ERROR_IO_DEVICE, windows.ERROR_DISK_CORRUPT,
	}
}

// identityOf uses the creation and modification times in place of the inode and ctime. It misses a
// change if a program restores both times.
func identityOf(info fs.FileInfo) identity {
	created := int64(0)
	if data, ok := info.Sys().(*syscall.Win32FileAttributeData); ok {
		created = data.CreationTime.Nanoseconds()
	}
	return identity{inode: uint64(created), size: info.Size(), changed: info.ModTime()}
}

// readOnce does nothing, because Windows accepts caching hints only when a file is opened.
func readOnce(*os.File) {}

// uncache does nothing, because Windows can bypass its file cache only for sector-aligned reads.
func uncache(*os.File) {}

func spaceOf(dir string) (space, error) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return space{}, err
	}
	var mine, total, free uint64
	if err := windows.GetDiskFreeSpaceEx(name, &mine, &total, &free); err != nil {
		return space{}, &fs.PathError{Op: "get free space of", Path: dir, Err: err}
	}
	return space{used: int64(total - free), free: int64(mine)}, nil
}

// place renames a file, replacing any existing one. Both files may be open.
func (d *Disk) place(from, to string) error {
	if isFile(to) {
		if err := d.discard(to); err != nil {
			return err
		}
	}
	return sysfile.Rename(from, to)
}

// discard removes a file, which may be open. Some file systems keep a deleted file's name in use
// until the file is closed, so it is first moved to the tmp directory.
func (d *Disk) discard(path string) error {
	gone := filepath.Join(d.dir, "tmp", "gone-"+strconv.FormatUint(d.temps.Add(1), 10))
	if !isFile(path) || sysfile.Rename(path, gone) != nil { // tmp may have been deleted externally
		return sysfile.Remove(path)
	}
	sysfile.Remove(gone) //nolint:errcheck // leftovers are deleted at startup
	return nil
}

func isFile(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular()
}

func allocated(info fs.FileInfo) int64 { return info.Size() }
