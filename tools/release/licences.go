package main

import (
	"bytes"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/mod/module"
)

var licence = regexp.MustCompile(`(?i)^(licen[sc]e|copying|notice|patents)`)

// licences collects the license files of all modules in the binary into one file, because the
// licenses must be distributed with the binary.
func (r *release) licences(binary string) error {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return err
	}
	env, err := exec.Command("go", "env", "GOMODCACHE", "GOROOT").Output()
	if err != nil {
		return err
	}
	cache, goroot, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	var text bytes.Buffer
	if err := addLicences(&text, "the Go standard library", goroot); err != nil {
		return err
	}
	for _, dep := range info.Deps {
		path, err1 := module.EscapePath(dep.Path)
		version, err2 := module.EscapeVersion(dep.Version)
		if err := errors.Join(err1, err2, addLicences(&text, dep.Path, filepath.Join(cache, filepath.FromSlash(path)+"@"+version))); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(r.files(), "LICENSES-OF-MODULES"), text.Bytes(), 0o644)
}

func addLicences(text *bytes.Buffer, name, dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	found := false
	for _, entry := range entries {
		if !entry.Type().IsRegular() || !licence.MatchString(entry.Name()) {
			continue
		}
		data, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return err
		}
		found = true
		fmt.Fprintf(text, "==== %s: %s\n\n%s\n\n", name, entry.Name(), bytes.TrimSpace(data))
	}
	if !found {
		return fmt.Errorf("no license file for %s in %s", name, dir)
	}
	return nil
}
