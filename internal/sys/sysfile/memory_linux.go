package sysfile

import (
	"fmt"
	"os"
	"unsafe"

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

// hugePageSize is the size of a huge page on systems with 4 KiB pages.
const hugePageSize = 2 << 20

// UseHugePages backs an empty file from CreateMemory with huge pages, as far as they fit in size
// bytes and the kernel provides them. That makes sendfile cheaper. It may extend the file, so the
// caller must then write exactly size bytes. It does not change the file's offset.
func UseHugePages(f *os.File, size int64) {
	if size < hugePageSize {
		return
	}
	// MADV_COLLAPSE needs an aligned mapping, which the kernel does not choose for this kind of file.
	space, err := unix.Mmap(-1, 0, 2*hugePageSize, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return
	}
	defer func() { _ = unix.Munmap(space) }()
	window := space[-uintptr(unsafe.Pointer(&space[0]))%hugePageSize:][:hugePageSize]
	for end := int64(hugePageSize); end <= size && err == nil; end += hugePageSize {
		if _, err = f.WriteAt([]byte{0}, end-1); err == nil { // a range without any page cannot be collapsed
			_, err = unix.MmapPtr(int(f.Fd()), end-hugePageSize, unsafe.Pointer(&window[0]), hugePageSize, unix.PROT_READ, unix.MAP_SHARED|unix.MAP_FIXED)
		}
		if err == nil {
			err = unix.Madvise(window, unix.MADV_COLLAPSE)
		}
	}
}
