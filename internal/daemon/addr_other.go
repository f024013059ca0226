//go:build !windows

package daemon

import "syscall"

// System errors from listening on an address.
const (
	errSysAddrInUse    = syscall.EADDRINUSE
	errSysAddrNotAvail = syscall.EADDRNOTAVAIL
	errSysAccess       = syscall.EACCES
)
