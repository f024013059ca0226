//go:build !windows

package daemon

import "syscall"

// What the system says of an address that a process cannot listen on.
const (
	errSysAddrInUse    = syscall.EADDRINUSE
	errSysAddrNotAvail = syscall.EADDRNOTAVAIL
	errSysAccess       = syscall.EACCES
)
