package modlist

import (
	"go/version"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// ToolchainPath is the module that distributes Go toolchains (go.dev/doc/toolchain#download).
const ToolchainPath = "golang.org/toolchain"

// firstToolchain is the oldest toolchain that the go command can download.
const firstToolchain = "go1.21rc1"

// Toolchain is a Go toolchain that a go.mod or go.work requires.
type Toolchain struct {
	Name       string // such as go1.24.0
	RequiredBy string // the go.mod, go.work or program that requires it
}

// Downloadable reports whether the go command can download the toolchain.
func (t Toolchain) Downloadable() bool { return version.Compare(t.Name, firstToolchain) >= 0 }

// Module returns the module version of the toolchain for a platform, written as GOOS/GOARCH.
func (t Toolchain) Module(platform string) module.Version {
	return module.Version{Path: ToolchainPath, Version: "v0.0.1-" + t.Name + "." + strings.ReplaceAll(platform, "/", "-")}
}

// Toolchains returns the toolchains that main modules, workspaces and programs require. For
// programs, it returns only the newest, because "go install" accepts any that is new enough.
func (l *List) Toolchains() []Toolchain {
	named := sliceutil.Filter(append(slices.Clone(l.toolchains), l.programToolchain), func(t Toolchain) bool { return t.Name != "" })
	return sliceutil.UniqueBy(named, func(t Toolchain) string { return t.Name })
}

// toolchainName returns the toolchain that a file's go and toolchain directives require, or "".
func toolchainName(goLine *modfile.Go, toolchainLine *modfile.Toolchain) string {
	name := ""
	if goLine != nil {
		name = "go" + goLine.Version
	}
	switch {
	case toolchainLine == nil:
	case toolchainLine.Name == "default":
		return ""
	case version.Compare(toolchainLine.Name, name) >= 0:
		name = toolchainLine.Name
	}
	if name == version.Lang(name) && version.Compare(name, "go1.21") >= 0 {
		name += ".0"
	}
	return name
}
