//go:build unix

package member

import "syscall"

// defaultSegmentSize is TCP's default, which gVisor may report whatever the connection's real size is.
const defaultSegmentSize = 536

func (c *dialedConn) segmentSize() int {
	socket, ok := c.Conn.(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	var size int
	_ = raw.Control(func(fd uintptr) { // size stays 0 if it is unknown
		if n, err := syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG); err == nil && n > defaultSegmentSize {
			size = n
		}
	})
	return size
}
