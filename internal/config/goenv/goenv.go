// Package goenv reads the go command's settings and splits GOPROXY lists.
package goenv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Settings maps the names of the go command's settings to their values. It has only those in names.
type Settings map[string]string

// names lists the settings that ringmod uses. Without arguments, 'go env' also runs the C compiler.
var names = []string{"GOAUTH", "GOENV", "GOFLAGS", "GOMOD", "GOMODCACHE", "GONOPROXY", "GONOSUMDB", "GOPATH", "GOPRIVATE", "GOPROXY", "GOSUMDB", "GOWORK"}

// Options configures Read. The zero value reads the settings for the current directory.
type Options struct {
	Dir string
	Env []string // NAME=VALUE pairs that override the process's environment

	// SwitchToolchain lets the go command download and run the toolchain that go.mod requires.
	// That download uses GOPROXY, which may name a gateway that is not serving yet.
	SwitchToolchain bool
	// Stderr, if set, receives the go command's messages, which the error then omits.
	Stderr io.Writer
}

// Read runs 'go env'. If the go command fails, the error is the first line of its message. If it
// is not installed, the error is an *exec.Error.
func Read(ctx context.Context, o Options) (Settings, error) {
	cmd := exec.CommandContext(ctx, "go", append([]string{"env", "-json"}, names...)...)
	cmd.Dir, cmd.Stderr = o.Dir, o.Stderr
	cmd.Env = append(cmd.Environ(), o.Env...)
	if !o.SwitchToolchain {
		cmd.Env = append(cmd.Env, "GOTOOLCHAIN=local")
	}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		line, _, _ := bytes.Cut(bytes.TrimSpace(exit.Stderr), []byte("\n"))
		return nil, errors.New(string(line))
	}
	if err != nil {
		return nil, err
	}
	var s Settings
	if err := json.Unmarshal(out, &s); err != nil {
		return nil, fmt.Errorf("invalid output: %w", err)
	}
	return s, nil
}

// Current is Read for a machine that may have no working go command. There, it returns the error
// together with the environment variables, including GOPROXY and GOENV, and the saved private
// patterns, without the go command's built-in defaults.
func Current(ctx context.Context) (Settings, error) {
	s, err := Read(ctx, Options{})
	if err != nil {
		s = Settings{}
		for _, name := range names {
			s[name] = os.Getenv(name)
		}
		for _, name := range []string{"GOPRIVATE", "GONOPROXY", "GONOSUMDB"} {
			s[name] = Lookup(name)
		}
		s["GONOPROXY"], s["GONOSUMDB"] = cmp.Or(s["GONOPROXY"], s["GOPRIVATE"]), cmp.Or(s["GONOSUMDB"], s["GOPRIVATE"])
	}
	return s, err
}

// DefaultProxy returns the GOPROXY list of a go command that has no settings.
func DefaultProxy(ctx context.Context) (string, error) {
	s, err := Read(ctx, Options{Env: []string{"GOENV=off", "GOPROXY="}})
	return s["GOPROXY"], err
}

// Lookup returns a setting from the environment, or else the value that 'go env -w' has saved.
// It needs no go command, and does not know its defaults.
func Lookup(name string) string {
	value, file := os.Getenv(name), os.Getenv("GOENV")
	if dir, err := os.UserConfigDir(); err == nil && file == "" {
		file = filepath.Join(dir, "go", "env")
	}
	return cmp.Or(value, File(file).Get(name))
}

// SumdbDir returns the directory in which the go command remembers the newest tree of each checksum
// database, or "" if gopath is invalid.
func SumdbDir(gopath string) string {
	first, _, _ := strings.Cut(gopath, string(filepath.ListSeparator))
	if !filepath.IsAbs(first) {
		return ""
	}
	return filepath.Join(first, "pkg", "sumdb")
}
