package sysfile

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// CreateMemory returns an empty file that is backed by memory and freed when its last descriptor is
// closed. While it is open, it can be opened again by its name. label appears in /proc. On systems
// other than Linux, the error is errors.ErrUnsupported.
func CreateMemory(label string) (*os.File, error) {
	fd, err := unix.MemfdCreate(label, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	f := os.NewFile(uintptr(fd), fmt.Sprintf("/proc/self/fd/%d", fd))
	if _, err := os.Stat(f.Name()); err != nil { // /proc is not mounted
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// Seal makes the content of a file from CreateMemory immutable, for all processes.
func Seal(f *os.File) error {
	_, err := unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	return os.NewSyscallError("fcntl", err)
}
