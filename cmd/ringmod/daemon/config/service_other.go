//go:build !windows

package config

import (
	"os"
	"strconv"
)

// isSystemService reports whether the system's instance of systemd has started this process. Terminals and CI
// runners pass INVOCATION_ID on to their commands, so that variable does not show it.
func isSystemService() bool {
	started := os.Getenv("NOTIFY_SOCKET") != "" || os.Getenv("SYSTEMD_EXEC_PID") == strconv.Itoa(os.Getpid())
	byUserInstance := os.Getenv("MANAGERPID") != ""
	return started && !byUserInstance
}
