package redial

import (
	"time"

	"golang.org/x/sys/unix"
)

func limitRetransmission(fd uintptr, timeout time.Duration) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_RXT_CONNDROPTIME, int(timeout.Seconds()))
}
