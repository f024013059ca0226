package main

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// build compiles ringmod for all platforms, and has it write what lies beside it.
func (r *release) build() error {
	for _, p := range r.platforms {
		if err := r.compile(p, ".", r.binary(p), "./cmd/ringmod"); err != nil {
			return err
		}
	}
	if err := r.identify(r.binary(r.platforms[0])); err != nil {
		return err
	}
	return r.generateFiles()
}

func (r *release) binary(p platform) string {
	return filepath.Join(r.work, p.String(), "ringmod"+p.suffix())
}

func (p platform) suffix() string {
	if p.os == "windows" {
		return ".exe"
	}
	return ""
}

// compile builds a package of the checkout or of the standard library. Settings of the machine that
// would change the result do not count.
func (r *release) compile(p platform, dir, to, pkg string) error {
	args := append([]string{"build", "-trimpath", "-buildvcs=true", "-ldflags=-s -w", "-o", to}, strings.Fields(r.buildFlags)...)
	cmd := exec.Command("go", append(args, pkg)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOOS="+p.os, "GOARCH="+p.arch, "CGO_ENABLED=0", "GOFLAGS=", "GOWORK=off",
		"GOEXPERIMENT=", "GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return nil
}

// identify takes version and time from what the go command has written into the program.
func (r *release) identify(binary string) error {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return err
	}
	r.version = info.Main.Version
	for _, setting := range info.Settings {
		if setting.Key == "vcs.time" {
			r.time, err = time.Parse(time.RFC3339, setting.Value)
		}
	}
	if err == nil && (r.time.IsZero() || !strings.HasPrefix(r.version, "v")) {
		err = errors.New("cannot determine the version of this checkout; build from a clone, not a linked worktree")
	}
	return err
}

// beside has a program for this machine write the files that lie beside it.
func (r *release) generateFiles() error {
	here := platform{runtime.GOOS, runtime.GOARCH}
	if _, err := os.Stat(r.binary(here)); err != nil {
		if err := r.compile(here, ".", r.binary(here), "./cmd/ringmod"); err != nil {
			return err
		}
	}
	if out, err := exec.Command(r.binary(here), "files", r.files()).CombinedOutput(); err != nil {
		return fmt.Errorf("ringmod files: %w\n%s", err, out)
	}
	return r.licences(r.binary(here))
}

func (r *release) files() string { return filepath.Join(r.work, "files") }
