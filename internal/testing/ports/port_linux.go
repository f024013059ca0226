package ports

import (
	"errors"
	"syscall"
	"testing"
)

func port(t testing.TB) int {
	t.Helper()
	fd, err := bind(0)
	if err != nil {
		t.Fatalf("reserving a port: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	name, err := syscall.Getsockname(fd)
	addr, ok := name.(*syscall.SockaddrInet4)
	if err != nil || !ok {
		t.Fatalf("reserving a port: got %v, %v", name, err)
	}
	return addr.Port
}

func retire(port int) { _, _ = bind(port) } // fails only if the port is in use again

// bind keeps a socket bound without listening. Linux then skips the port when it chooses one, but lets
// a server bind it explicitly with SO_REUSEADDR, which Go, nginx, HAProxy and sshd all set.
func bind(port int) (fd int, err error) {
	if fd, err = syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0); err != nil {
		return -1, err
	}
	errReuse := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	if err := errors.Join(errReuse, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port})); err != nil {
		return -1, errors.Join(err, syscall.Close(fd))
	}
	return fd, nil
}
