package config

import "golang.org/x/sys/windows/svc"

// isSystemService reports whether this process is, or may be, a Windows service.
func isSystemService() bool {
	is, err := svc.IsWindowsService()
	return is || err != nil
}
