// Package reserve reserves loopback ports for servers whose address a test must know before they start.
// Prefer port 0 wherever a server reports its address.
package reserve

import (
	"testing"

	"github.com/ringmod/ringmod/internal/testing/ports"
)

// Address returns a loopback address that refuses connections until a server listens on it. On Linux, the kernel
// assigns its TCP port to no other socket until the test ends, even between restarts of the server.
func Address(t testing.TB) string {
	t.Helper()
	return ports.Reserve(t)
}

// Retire reserves the loopback addresses of a server that has stopped, until the test binary exits. Its clients
// keep dialing them, and would otherwise reach the server of another test.
func Retire(addrs ...string) { ports.Retire(addrs...) }
