package daemon

import "golang.org/x/sys/windows"

// What the system says of an address that a process cannot listen on. The codes of package syscall
// are never Windows' own.
const (
	errSysAddrInUse    = windows.WSAEADDRINUSE
	errSysAddrNotAvail = windows.WSAEADDRNOTAVAIL
	errSysAccess       = windows.WSAEACCES
)
