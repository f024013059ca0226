// Package imports estimates which of a module's requirements some of its packages need.
package imports

import (
	"archive/zip"
	"bytes"
	"go/parser"
	"go/token"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

// Limits of the work for one zip.
const (
	maxFiles     = 4096
	maxFileStart = 16 << 10 // imports after this many bytes are missed
	maxGoMod     = 256 << 10
	maxImports   = 1 << 14
)

// Requirements returns the requirements of m that the given packages import, also through other packages of m.
// If those are most of the direct requirements, the indirect ones follow, because they are there for the direct ones.
// It ignores files that it cannot read, and includes those of all platforms.
func Requirements(files *zip.Reader, m module.Version, packages []string) []module.Version {
	sources, requires := index(files, m)
	byPath := make(map[string]module.Version)
	var direct int
	var imported, indirect []module.Version
	for _, req := range requires {
		if byPath[req.Mod.Path] = req.Mod; req.Indirect {
			indirect = append(indirect, req.Mod)
		} else {
			direct++
		}
	}
	seen := make(map[string]bool)
	for _, name := range externalImports(sources, packages) {
		for byPath[name].Path == "" && name != path.Dir(name) {
			name = path.Dir(name)
		}
		if req, ok := byPath[name]; ok && !seen[name] {
			seen[name], imported = true, append(imported, req)
		}
	}
	if 4*len(imported) > 3*direct {
		return append(imported, indirect...)
	}
	return imported
}

// index returns the source files by import path, and the requirements.
func index(files *zip.Reader, m module.Version) (sources map[string][]*zip.File, requires []*modfile.Require) {
	sources = make(map[string][]*zip.File)
	var goMod *zip.File
	for _, f := range files.File {
		switch name := strings.TrimPrefix(f.Name, m.String()+"/"); {
		case name == "go.mod":
			goMod = f
		case strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go"):
			dir := path.Join(m.Path, path.Dir(name))
			sources[dir] = append(sources[dir], f)
		}
	}
	if goMod != nil {
		if mod, err := modfile.ParseLax("go.mod", readStart(goMod, maxGoMod), nil); err == nil {
			requires = mod.Require
		}
	}
	return sources, requires
}

// externalImports returns the packages outside sources that the given ones lead to, in about the go command's order.
func externalImports(sources map[string][]*zip.File, packages []string) (external []string) {
	queue, seen, left := slices.Clone(packages), make(map[string]bool), maxFiles
	for ; len(queue) > 0; queue = queue[1:] {
		files := sources[queue[0]]
		if files == nil {
			external = append(external, queue[0])
		}
		for _, f := range files[:min(len(files), left)] {
			left--
			for _, name := range importsOf(f) {
				if !seen[name] && len(seen) < maxImports {
					seen[name], queue = true, append(queue, name)
				}
			}
		}
	}
	return external
}

func importsOf(f *zip.File) (names []string) {
	const maxName = 512
	text := readStart(f, maxFileStart)
	if text == nil || bytes.Contains(text, []byte("//go:build ignore")) || bytes.Contains(text, []byte("//go:build tools")) {
		return nil
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), "", text, parser.ImportsOnly|parser.SkipObjectResolution)
	if err != nil {
		return nil
	}
	for _, spec := range parsed.Imports {
		if name, err := strconv.Unquote(spec.Path.Value); err == nil && len(name) <= maxName {
			names = append(names, name)
		}
	}
	return names
}

func readStart(f *zip.File, limit int64) []byte {
	r, err := f.Open()
	if err != nil {
		return nil
	}
	defer r.Close()
	text, _ := io.ReadAll(io.LimitReader(r, limit))
	return text
}
