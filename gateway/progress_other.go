//go:build !linux

package gateway

import "net"

func acknowledged(net.Conn) uint64 { return 0 }
