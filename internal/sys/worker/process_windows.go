package worker

import (
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// start starts cmd at a low priority. The child opens the file by name.
func start(cmd *exec.Cmd, _ *os.File) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.BELOW_NORMAL_PRIORITY_CLASS | windows.CREATE_NO_WINDOW}
	return cmd.Start()
}

func inheritedFile(name string) (*os.File, error) { return os.Open(name) }

// limitCPU does nothing: only the timeout applies on Windows.
func limitCPU(time.Duration) error { return nil }
