//go:build !linux

package fdstore

import "net"

// Listen calls open, because this system has no file descriptor store.
func Listen(_ string, open func() (net.Listener, error)) (net.Listener, error) { return open() }
