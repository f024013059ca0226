package daemon

import "golang.org/x/sys/windows"

// The constants in package syscall do not match the codes that Windows returns.
const (
	errSysAddrInUse    = windows.WSAEADDRINUSE
	errSysAddrNotAvail = windows.WSAEADDRNOTAVAIL
	errSysAccess       = windows.WSAEACCES
)
