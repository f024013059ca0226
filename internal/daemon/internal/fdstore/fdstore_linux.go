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

	"github.com/ringmod/ringmod/internal/work"
)

// firstFD is the first file descriptor that the service manager passes. See sd_listen_fds(3).
const firstFD = 3

// Listen returns the listener for addr that systemd kept from the previous process. If there is
// none, it calls open and hands the listener to systemd (see FileDescriptorStoreMax=). Clients that
// connect during a restart then wait instead of being refused.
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

// sharedListener is a listener whose socket stays open for the next process.
type sharedListener struct {
	*net.TCPListener

	once   sync.Once
	closed chan struct{}
}

// firstRequestWait is how long the first request on a new connection may take to arrive.
const firstRequestWait = 250 * time.Millisecond

// Leave stops accepting, so that new connections queue for the next process. It then gives accepted
// connections time to start a request, because http.Server.Shutdown drops requests that are read
// after it is called.
func (l *sharedListener) Leave(ctx context.Context) {
	_ = l.SetDeadline(time.Unix(1, 0))
	work.Await(ctx, time.After(firstRequestWait))
}

// Accept implements net.Listener. After Leave, it blocks until Close is called.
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

// inheritListener returns the listener for addr that the service manager kept from the previous
// process, or nil if there is none. It removes all other descriptors from the store.
func inheritListener(addr string) (inherited net.Listener) {
	names := takeFDNames()
	for i, name := range names {
		f := os.NewFile(uintptr(firstFD+i), name)
		l, err := net.FileListener(f) // duplicates the descriptor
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

// takeFDNames returns the names of the descriptors that the service manager passed to this process.
// It hides the descriptors and their environment variables from child processes such as git.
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

// storeListener adds l to the service manager's file descriptor store.
func storeListener(addr string, l net.Listener) {
	if tcp, ok := l.(*net.TCPListener); ok {
		if raw, err := tcp.SyscallConn(); err == nil { // not tcp.File, which would put the socket into blocking mode
			_ = raw.Control(func(fd uintptr) { notify("FDSTORE=1\nFDNAME="+fdName(addr), int(fd)) })
		}
	}
}

// fdName returns the name under which the listener for addr is stored. It replaces colons, which
// separate the names in LISTEN_FDNAMES.
func fdName(addr string) string { return "http " + strings.ReplaceAll(addr, ":", ";") }

// notify sends a message and file descriptors to the service manager. Errors are ignored: at worst,
// the port is closed during a restart.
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

// awaitManager waits up to 5 seconds for the service manager to process all earlier messages, which
// it signals by closing its end of the pipe.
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
