//go:build !linux

package ports

import (
	"net"
	"net/netip"
	"testing"
)

// port returns a port that is free now. Other systems do not let a server bind a port that another socket holds.
func port(t testing.TB) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return int(netip.MustParseAddrPort(l.Addr().String()).Port())
}

func retire(int) {}
