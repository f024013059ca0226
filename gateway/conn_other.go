//go:build !windows

package gateway

import "syscall"

// Errors from writing to a client that has disconnected.
const (
	errBroken = syscall.EPIPE
	errReset  = syscall.ECONNRESET
)

// resumes reports whether sendfile can continue after its write deadline has expired.
const resumes = true
