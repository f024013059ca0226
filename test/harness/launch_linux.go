package harness

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

// launchQueue returns the queue of a dedicated OS thread that starts all child processes. The
// kernel sends a child its Pdeathsig when the thread that started it exits. This thread lives
// exactly as long as the test binary, so children are killed when the binary exits, even after a
// panic.
var launchQueue = sync.OnceValue(func() chan<- launchRequest {
	queue := make(chan launchRequest)
	go func() {
		runtime.LockOSThread() // never unlocked
		for l := range queue {
			l.result <- l.start()
		}
	}()
	return queue
})

type launchRequest struct {
	cmd    *exec.Cmd
	host   Host
	result chan error
}

// startCommand starts cmd on host, or locally if host is nil. The child is killed when this process
// exits.
func startCommand(cmd *exec.Cmd, host Host) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	l := launchRequest{cmd, host, make(chan error, 1)}
	launchQueue() <- l
	return <-l.result
}

func (l launchRequest) start() error {
	if l.host == nil {
		return l.cmd.Start()
	}
	leave, err := l.host.Enter()
	if err != nil {
		return err
	}
	err = l.cmd.Start()
	if errLeave := leave(); errLeave != nil {
		panic(errLeave) // otherwise later processes would start on the wrong host
	}
	return err
}
