package fill

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// memoryFile returns a file that is backed by memory. If that fails, it returns a temporary file.
func memoryFile() (f *os.File, remove func(), err error) {
	fd, err := unix.MemfdCreate("ringmod-spool", unix.MFD_CLOEXEC)
	if err != nil {
		return temporaryFile()
	}
	return os.NewFile(uintptr(fd), fmt.Sprintf("/proc/self/fd/%d", fd)), func() {}, nil
}
