package gateway

import "syscall"

// Errors from writing to a client that has disconnected.
const (
	errBroken = syscall.WSAECONNABORTED
	errReset  = syscall.WSAECONNRESET
)

// resumes reports whether sendfile can continue after its write deadline has expired.
const resumes = false
