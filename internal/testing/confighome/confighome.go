// Package confighome keeps tests out of the developer's configuration directory, in which servers would create automatic keys.
package confighome

import (
	"errors"
	"os"
	"path/filepath"
)

var isolated bool

// IsIsolated reports whether Isolate has been called.
func IsIsolated() bool { return isolated }

// Isolate points XDG_CONFIG_HOME to a new directory, and returns a function that removes it. Call it from TestMain.
// The go command keeps its settings, but collects no telemetry, for which it would start a background process.
func Isolate() (remove func()) {
	dir, err := os.MkdirTemp("", "ringmod-config-")
	if err != nil {
		panic(err)
	}
	telemetry := filepath.Join(dir, "go", "telemetry")
	err = errors.Join(os.MkdirAll(telemetry, 0o700), os.WriteFile(filepath.Join(telemetry, "mode"), []byte("off\n"), 0o600))
	if original, noHome := os.UserConfigDir(); noHome == nil {
		if settings, noFile := os.ReadFile(filepath.Join(original, "go", "env")); noFile == nil {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, "go", "env"), settings, 0o600))
		}
	}
	if err := errors.Join(err, os.Setenv("XDG_CONFIG_HOME", dir)); err != nil {
		panic(err)
	}
	isolated = true
	return func() { _ = os.RemoveAll(dir) }
}
