//go:build !windows

package daemon

import "syscall"

const (
	errSysAddrInUse    = syscall.EADDRINUSE
	errSysAddrNotAvail = syscall.EADDRNOTAVAIL
	errSysAccess       = syscall.EACCES
)
