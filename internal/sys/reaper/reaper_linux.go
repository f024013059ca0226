package reaper

import (
	"os"
	"os/signal"
	"runtime"

	"golang.org/x/sys/unix"
)

// The kernel makes orphans children of the main thread of process 1. Other children belong to the thread that
// started them. If the main thread starts none, it can thus wait for any child without taking a status from os/exec.
func init() { //nolint:gochecknoinits // only an init function can keep main on the main thread
	if os.Getpid() == 1 {
		runtime.LockOSThread()
	}
}

// Run returns the result of program. In process 1, it reaps orphans meanwhile. It must be called from the main goroutine.
func Run(program func() int) int {
	if os.Getpid() != 1 {
		return program()
	}
	exited, result := make(chan os.Signal, 1), make(chan int)
	signal.Notify(exited, unix.SIGCHLD)
	go func() { result <- program() }()
	for {
		reapAll()
		select {
		case <-exited:
		case status := <-result:
			return status
		}
	}
}

func reapAll() {
	for {
		if pid, _ := unix.Wait4(-1, nil, unix.WNOHANG|unix.WNOTHREAD, nil); pid <= 0 {
			return
		}
	}
}
