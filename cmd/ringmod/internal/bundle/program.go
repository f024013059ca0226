package bundle

import (
	"archive/zip"
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modgraph"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// packageKind classifies the packages in and below a directory of a module.
type packageKind int

const (
	noPackages packageKind = iota
	libraries
	programs // at least one main package
)

// argument is a PATH@VERSION argument, resolved to the module that provides PATH.
type argument struct {
	name   modname.Name
	module module.Version
	kind   packageKind
	goMod  []byte
	err    error
}

// locate finds the module that provides a.name. Like "go install", it picks the longest module path
// that has packages in or below a.name.Path. It stops at a temporary error, unless the path is a module.
// If no module has such packages, it keeps the result for the longest module path that it tried.
func (a *argument) locate(ctx context.Context, nodes objectGetter) {
	first := true
	for prefix := a.name.Path; prefix != path.Dir(prefix); prefix = path.Dir(prefix) {
		if !canExist(prefix, a.name.Version) {
			continue
		}
		candidate := argument{name: a.name}
		candidate.err = candidate.inspect(ctx, nodes, prefix)
		if candidate.kind != noPackages || cacheapi.IsOutage(candidate.err) && (first || a.err != nil) {
			*a = candidate
			return
		}
		if first {
			*a, first = candidate, false
		}
	}
}

// canExist reports whether a module can have this path and this version or query.
func canExist(modulePath, version string) bool {
	if module.CanonicalVersion(version) == "" {
		return version != "" && module.CheckPath(modulePath) == nil
	}
	return module.CanonicalVersion(version) == version && module.Check(modulePath, version) == nil
}

// inMajorVersion parses PACKAGE@VERSION for a package in a module with a major version suffix, such
// as example.com/m/v2/cmd/tool@v2.0.0. Such a name is not a valid module version.
func inMajorVersion(arg string) (modname.Name, bool) {
	pkg, version, _ := strings.Cut(arg, "@")
	if module.CheckImportPath(pkg) != nil || canExist(pkg, version) {
		return modname.Name{}, false
	}
	for prefix := path.Dir(pkg); prefix != path.Dir(prefix); prefix = path.Dir(prefix) {
		if _, major, _ := module.SplitPathVersion(prefix); major != "" && canExist(prefix, version) {
			return modname.Name{Path: pkg, Version: version}, true
		}
	}
	return modname.Name{}, false
}

func (a *argument) inspect(ctx context.Context, nodes objectGetter, modulePath string) (err error) {
	n := modname.Name{Path: modulePath, Version: a.name.Version}
	a.module = (module.Version{Path: n.Path, Version: n.Version})
	if !n.IsCanonical() {
		if a.module, err = query(ctx, nodes, n); err != nil {
			return err
		}
	}
	if a.goMod, err = readVersion(ctx, nodes, a.module, target.Mod); err != nil {
		return err
	}
	a.kind, err = classify(ctx, nodes, a.module, strings.TrimPrefix(a.name.Path, modulePath))
	return err
}

// addTo adds a.module to todo, along with the module's requirements if a.name is a program.
func (a *argument) addTo(todo *modlist.List, report *reporter) error {
	switch {
	case a.err != nil && a.module.Version == "":
		return fmt.Errorf("%s: %w", a.name, a.err)
	case cacheapi.IsOutage(a.err):
		report.fail(a.name.String(), a.err)
		return nil
	}
	todo.Want(a.module, true) // a nonexistent version is reported later, when its files are fetched
	if a.kind == programs {
		todo.AddProgram(a.module, a.goMod)
	} else if mod, _ := modgraph.Parse(a.goMod); len(mod.Require) > 0 {
		todo.Notef("%s is not a program, so its requirements are not included: specify the go.mod of a project that imports it", a.name)
	}
	return nil
}

// classify reports which kind of packages m's zip has under dir, which is "" or starts with "/".
func classify(ctx context.Context, nodes objectGetter, m module.Version, dir string) (packageKind, error) {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return noPackages, err
	}
	obj, err := nodes.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill})
	if err != nil {
		return noPackages, fmt.Errorf("%s: %w", t, err)
	}
	defer obj.Body.Close()
	spool, size, err := sysfile.CopyToTemp(io.LimitReader(obj.Body, modzip.MaxZipFile))
	if err != nil {
		return noPackages, fmt.Errorf("%s: %w", t, err)
	}
	defer func() { _ = spool.Close() }()
	archive, err := zip.NewReader(spool, size)
	if err != nil {
		return noPackages, fmt.Errorf("%s: %w", t, err)
	}
	found := noPackages
	for _, f := range archive.File {
		if name, ok := strings.CutPrefix(f.Name, m.String()+dir+"/"); ok && isSource(name) {
			if isMain(f) {
				return programs, nil
			}
			found = libraries
		}
	}
	return found, nil
}

// isSource reports whether name is a non-test Go file on a path that the pattern ./... matches.
func isSource(name string) bool {
	return strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") &&
		!slices.ContainsFunc(strings.Split(name, "/"), func(element string) bool {
			return element == "testdata" || strings.HasPrefix(element, "_") || strings.HasPrefix(element, ".")
		})
}

// maxHeader is the maximum number of bytes read from a source file to find its package clause.
const maxHeader = 256 << 10

// isMain reports whether f is in package main and is not excluded by the "ignore" build tag.
func isMain(f *zip.File) bool {
	r, err := f.Open()
	if err != nil {
		return false
	}
	defer r.Close()
	parsed, err := parser.ParseFile(token.NewFileSet(), f.Name, io.LimitReader(r, maxHeader), parser.PackageClauseOnly|parser.ParseComments)
	return err == nil && parsed.Name.Name == "main" && !slices.ContainsFunc(parsed.Comments, func(group *ast.CommentGroup) bool {
		return slices.ContainsFunc(group.List, func(c *ast.Comment) bool { return c.Text == "//go:build ignore" || c.Text == "// +build ignore" })
	})
}
