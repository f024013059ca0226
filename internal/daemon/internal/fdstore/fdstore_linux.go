package fdstore

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// firstFD is the number of the first file that a service manager hands over (sd_listen_fds(3)).
const firstFD = 3

// Listen returns the listener for addr that systemd kept from the previous process. If there is none,
// it calls open and stores the result (FileDescriptorStoreMax=). Clients that connect during a restart
// then wait instead of being refused.
func Listen(addr string, open func() (net.Listener, error)) (net.Listener, error) {
	l := inheritListener(addr)
	if l == nil {
		var err error
		if l, err = open(); err != nil {
			return nil, err
		}
		storeListener(addr, l)
	}
	if tcp, ok := l.(*net.TCPListener); ok && os.Getenv("NOTIFY_SOCKET") != "" {
		return &sharedListener{TCPListener: tcp, closed: make(chan struct{})}, nil
	}
	return l, nil
}

// shared is a listener whose socket stays open for the next process.
type sharedListener struct {
	*net.TCPListener

	once   sync.Once
	closed chan struct{}
}

// arrival is how long the first request on a new connection may take to arrive.
const firstRequestWait = 250 * time.Millisecond

// leave leaves new connections to the next process, and waits until those that are here have begun a
// request: http.Server.Shutdown drops what it reads after its call.
func (l *sharedListener) Leave(ctx context.Context) {
	_ = l.SetDeadline(time.Unix(1, 0))
	select {
	case <-time.After(firstRequestWait):
	case <-ctx.Done():
	}
}

// Accept implements net.Listener. After leave it waits for Close.
func (l *sharedListener) Accept() (net.Conn, error) {
	conn, err := l.TCPListener.Accept()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		<-l.closed
		err = net.ErrClosed
	}
	return conn, err
}

// Close implements net.Listener.
func (l *sharedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.TCPListener.Close()
}

// keptListener returns the listener on addr that the service manager has kept since the process
// before this one, nil where there is none. What was kept for another address is dropped.
func inheritListener(addr string) (inherited net.Listener) {
	names := takeFDNames()
	for i, name := range names {
		f := os.NewFile(uintptr(firstFD+i), name)
		l, err := net.FileListener(f) // which has a file of its own
		_ = f.Close()
		if err == nil && inherited == nil && name == fdName(addr) {
			inherited = l
			continue
		}
		if err == nil {
			l.Close()
		}
		notify("FDSTOREREMOVE=1\nFDNAME=" + name)
	}
	if inherited == nil && len(names) > 0 {
		awaitManager()
	}
	return inherited
}

// handedOver returns the names of the files that the service manager has handed to this process. Its
// children, such as git, learn nothing of them.
func takeFDNames() (names []string) {
	n, err := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	if err == nil && os.Getenv("LISTEN_PID") == strconv.Itoa(os.Getpid()) {
		names = strings.Split(os.Getenv("LISTEN_FDNAMES"), ":")
		names = names[:min(n, len(names))]
	}
	for i := range names {
		syscall.CloseOnExec(firstFD + i)
	}
	for _, name := range []string{"LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"} {
		_ = os.Unsetenv(name)
	}
	return names
}

// keepListener hands l to the service manager.
func storeListener(addr string, l net.Listener) {
	if tcp, ok := l.(*net.TCPListener); ok {
		if raw, err := tcp.SyscallConn(); err == nil { // File would make l block
			_ = raw.Control(func(fd uintptr) { notify("FDSTORE=1\nFDNAME="+fdName(addr), int(fd)) })
		}
	}
}

// keptName is addr as the name of a file in the service manager, where a colon ends a name.
func fdName(addr string) string { return "http " + strings.ReplaceAll(addr, ":", ";") }

// notify tells the service manager something, with files. Failure costs no more than the port during
// a restart.
func notify(text string, fds ...int) {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return
	}
	_ = syscall.Sendmsg(socket, []byte(text), syscall.UnixRights(fds...), &syscall.SockaddrUnix{Name: name}, 0)
	_ = syscall.Close(socket)
}

// awaitManager waits until the service manager has done what it was told: it closes its end then.
func awaitManager() {
	r, w, err := os.Pipe()
	if err != nil {
		return
	}
	defer func() { _ = r.Close() }()
	notify("BARRIER=1", int(w.Fd()))
	_ = w.Close()
	_ = r.SetReadDeadline(time.Now().Add(5 * time.Second))
	_, _ = r.Read(make([]byte, 1))
}
