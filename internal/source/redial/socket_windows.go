package redial

import (
	"time"

	"golang.org/x/sys/windows"
)

func limitRetransmission(fd uintptr, timeout time.Duration) error {
	return windows.SetsockoptInt(windows.Handle(fd), windows.IPPROTO_TCP, windows.TCP_MAXRT, int(timeout.Seconds()))
}
