// Package ports reserves loopback ports for servers whose address a test must know before they start.
// Prefer port 0 wherever a server reports its address.
package ports

import (
	"net/netip"
	"testing"
)

// Reserve returns a loopback address that refuses connections until a server listens on it. On Linux, the kernel
// assigns its TCP port to no other socket until the test ends, even between restarts of the server.
func Reserve(t testing.TB) string {
	t.Helper()
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), uint16(port(t))).String()
}

// Retire reserves the loopback addresses of a server that has stopped, until the test binary exits. Its clients
// keep dialing them, and would otherwise reach the server of another test.
func Retire(addrs ...string) {
	for _, text := range addrs {
		if addr, err := netip.ParseAddrPort(text); err == nil && addr.Addr().IsLoopback() {
			retire(int(addr.Port()))
		}
	}
}
