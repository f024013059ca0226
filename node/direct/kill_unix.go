//go:build unix

package direct

import (
	"os/exec"
	"syscall"
)

// killTogether arranges for cmd and all its descendants to be killed when its context ends.
func killTogether(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
