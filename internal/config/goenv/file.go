package goenv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// File is the path of the go command's saved settings, as in GOENV.
type File string

// IsOff reports whether the go command saves no settings.
func (f File) IsOff() bool { return f == "" || f == "off" }

// Get returns the value that 'go env -w' has saved, or "".
func (f File) Get(name string) (value string) {
	if f.IsOff() {
		return ""
	}
	data, _ := os.ReadFile(string(f)) // the go command also ignores errors
	for line := range strings.Lines(string(data)) {
		if saved, ok := strings.CutPrefix(strings.TrimSpace(line), name+"="); ok {
			value = saved
		}
	}
	return value
}

// Set saves the settings with the go command, and removes those that are empty. It saves before it removes.
func (f File) Set(ctx context.Context, s Settings) error {
	if f.IsOff() {
		return errors.New("GOENV is off, or there is no go command")
	}
	write, remove := []string{"env", "-w"}, []string{"env", "-u"}
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if s[name] == "" {
			remove = append(remove, name)
		} else {
			write = append(write, name+"="+s[name])
		}
	}
	for _, args := range [][]string{write, remove} {
		if len(args) == 2 {
			continue
		}
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Env = append(cmd.Environ(), "GOENV="+string(f), "GOTOOLCHAIN=local")
		if out, err := cmd.CombinedOutput(); err != nil {
			lines := strings.Split(strings.TrimSpace(string(out)), "\n")
			return fmt.Errorf("go env: %s", cmp.Or(lines[len(lines)-1], err.Error()))
		}
	}
	return nil
}
