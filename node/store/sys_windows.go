package store

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/windows"

	"github.com/ringmod/ringmod/internal/sysfile"
)

// full are the errors of a disk that has no room. Those of syscall are never Windows' own.
func full() []error {
	return []error{syscall.ENOSPC, syscall.EDQUOT, windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED}
}

// failing are those of one that cannot write, or not even be read.
func failing() []error {
	return []error{
		syscall.EIO, syscall.EROFS, windows.ERROR_WRITE_PROTECT, windows.ERROR_NOT_READY, windows.ERROR_CRC, windows.ERROR_SEEK, windows.ERROR_SECTOR_NOT_FOUND,
		windows.ERROR_WRITE_FAULT, windows.ERROR_READ_FAULT, windows.ERROR_GEN_FAILURE, windows.ERROR_DEV_NOT_EXIST, windows.ERROR_IO_DEVICE, windows.ERROR_DISK_CORRUPT,
	}
}

// identityOf returns what changes whenever the bytes of the file do, unless a program sets both times back.
func identityOf(info fs.FileInfo) identity {
	created := int64(0)
	if data, ok := info.Sys().(*syscall.Win32FileAttributeData); ok {
		created = data.CreationTime.Nanoseconds()
	}
	return identity{inode: uint64(created), size: info.Size(), changed: info.ModTime()}
}

// readOnce does nothing: Windows wants to know it when the file is opened.
func readOnce(*os.File) {}

// uncache does nothing: only a file of whole sectors can be read past the cache.
func uncache(*os.File) {}

// spaceOf returns the space of the file system that dir is on.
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

// place gives a file its name, in place of another one. Both may be open.
func (d *Disk) place(from, to string) error {
	if isFile(to) {
		if err := d.discard(to); err != nil {
			return err
		}
	}
	return sysfile.Rename(from, to)
}

// discard removes a file, which may be open. Some file systems keep its name until it is closed, so that
// gets another one first: the next start removes what is left of it.
func (d *Disk) discard(path string) error {
	gone := filepath.Join(d.dir, "tmp", "gone-"+strconv.FormatUint(d.temps.Add(1), 10))
	if !isFile(path) || sysfile.Rename(path, gone) != nil { // the folder may have been removed by hand
		return sysfile.Remove(path)
	}
	sysfile.Remove(gone) //nolint:errcheck // as said above
	return nil
}

func isFile(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular()
}

func allocated(info fs.FileInfo) int64 { return info.Size() }
