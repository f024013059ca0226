package daemon

import "golang.org/x/sys/windows"

// On Windows, syscall.EADDRINUSE and the like do not match the errors that sockets return.
const (
	errSysAddrInUse    = windows.WSAEADDRINUSE
	errSysAddrNotAvail = windows.WSAEADDRNOTAVAIL
	errSysAccess       = windows.WSAEACCES
)
