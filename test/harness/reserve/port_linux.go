package reserve

import (
	"errors"
	"syscall"
	"testing"
)

// port keeps a socket bound without listening. Linux then skips the port when it chooses one, but lets
// a server bind it explicitly with SO_REUSEADDR, which Go, nginx, HAProxy and sshd all set.
func port(t testing.TB) int {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	errReuse := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	errBind := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	name, err := syscall.Getsockname(fd)
	addr, ok := name.(*syscall.SockaddrInet4)
	if err := errors.Join(errReuse, errBind, err); err != nil || !ok {
		t.Fatalf("reserving a port: got %v, %v", name, err)
	}
	return addr.Port
}
