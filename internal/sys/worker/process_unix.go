//go:build unix

package worker

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// niceness gives a worker a tenth of a CPU that downloads also want. At 19, pages time out on a
// busy machine.
const niceness = 10

// start starts cmd at a low priority, with file as descriptor 3. On Linux, priority is
// per thread, and only a process group addresses all threads of a process.
func start(cmd *exec.Cmd, file *os.File) error {
	cmd.ExtraFiles = []*os.File{file}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	// This covers initialization. limitCPU repeats it for threads that started meanwhile.
	_ = syscall.Setpriority(syscall.PRIO_PGRP, cmd.Process.Pid, niceness)
	return nil
}

func inheritedFile(name string) (*os.File, error) { return os.NewFile(3, name), nil }

func limitCPU(limit time.Duration) error {
	var cpu syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_CPU, &cpu); err != nil {
		return err
	}
	lower(&cpu.Cur, int(limit.Seconds()))
	cpu.Max = cpu.Cur                                                 // the hard limit sends SIGKILL
	_ = syscall.Setpriority(syscall.PRIO_PGRP, os.Getpid(), niceness) // fails if the priority is already lower
	return errors.Join(
		syscall.Setrlimit(syscall.RLIMIT_CPU, &cpu),
		syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}),
	)
}

// lower reduces a field of syscall.Rlimit, whose type depends on the system.
func lower[T int64 | uint64](field *T, limit int) { *field = min(*field, T(limit)) }
