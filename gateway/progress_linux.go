package gateway

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// acknowledged returns the number of bytes that the peer has received, or 0 if it is unknown.
func acknowledged(conn net.Conn) (n uint64) {
	switch c := conn.(type) {
	case interface{ NetConn() net.Conn }:
		return acknowledged(c.NetConn())
	case *sniffConn:
		return acknowledged(c.Conn)
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) {
				if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
					n = info.Bytes_acked
				}
			})
		}
	}
	return n
}
