// Package godoc finds the packages of a module and renders their documentation.
// Its time and memory use are not bounded, so call it only in a worker process.
package godoc

import (
	"bytes"
	"go/ast"
	"go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"io"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/webui/render/content"
	"github.com/ringmod/ringmod/internal/webui/render/source"
	"github.com/ringmod/ringmod/internal/webui/render/ziptree"
)

const (
	maxHeader   = 1 << 20 // the bytes before the end of the package clause
	maxSynopsis = 500
)

// platforms lists the build targets in order of preference.
var platforms = []string{"linux/amd64", "windows/amd64", "darwin/amd64", "js/wasm", "linux/arm64", "darwin/arm64", "freebsd/amd64", "wasip1/wasm"}

// header is a Go file up to its package clause.
type header struct {
	file *ziptree.File
	src  []byte
	name string // the package name
	doc  string
}

func (h header) isTest() bool { return strings.HasSuffix(h.file.Name, "_test.go") }

// List returns the packages in d and below, sorted by directory.
func List(t *ziptree.Tree, d *ziptree.Dir, links content.Links) []content.Summary {
	if ignored(t, d.Name) {
		return nil
	}
	var list []content.Summary
	if summary, files := find(t, d, links, false); len(files) > 0 {
		list = append(list, summary)
	}
	for _, sub := range d.Dirs {
		list = append(list, List(t, sub, links)...)
	}
	return list
}

// ignored reports whether the pattern ./... skips dir.
func ignored(t *ziptree.Tree, dir string) bool {
	for ; dir != "" && dir != "."; dir = path.Dir(dir) {
		name := path.Base(dir)
		if name == "testdata" || name[0] == '.' || name[0] == '_' ||
			path.Base(path.Dir(dir)) == "vendor" || t.Files[dir+"/go.mod"] != nil {
			return true
		}
	}
	return false
}

// find returns the package in d and its files for the first platform that has any.
func find(t *ziptree.Tree, d *ziptree.Dir, links content.Links, tests bool) (content.Summary, []header) {
	importPath := path.Join(t.Module.Path, d.Name)
	s := content.Summary{
		Dir:        source.VisibleName(d.Name),
		ImportPath: source.VisibleName(importPath),
		URL:        links.Package(d.Name),
		Internal:   slices.Contains(strings.Split(importPath, "/"), "internal"),
	}
	if ignored(t, d.Name) || module.CheckImportPath(importPath) != nil {
		return s, nil
	}
	var headers []header
	for _, f := range d.Files {
		if strings.HasSuffix(f.Name, ".go") && (tests || !strings.HasSuffix(f.Name, "_test.go")) {
			// The go command ignores files in package documentation.
			if h, ok := readHeader(f); ok && h.name != "documentation" {
				headers = append(headers, h)
			}
		}
	}
	for _, platform := range platforms {
		files := slices.DeleteFunc(slices.Clone(headers), func(h header) bool { return !h.builds(platform) })
		if s.Name = packageName(files); s.Name == "" {
			continue
		}
		files = slices.DeleteFunc(files, func(h header) bool {
			return h.name != s.Name && !(h.isTest() && h.name == s.Name+"_test")
		})
		s.Platform, s.Command = platform, s.Name == "main"
		for _, h := range files {
			if h.isTest() {
				continue
			}
			if s.Synopsis == "" {
				s.Synopsis = textfmt.Line(new(doc.Package).Synopsis(h.doc[:min(len(h.doc), 4*maxSynopsis)]), maxSynopsis)
			}
			s.Deprecated = s.Deprecated || deprecated(h.doc)
		}
		return s, files
	}
	return s, nil
}

// packageName returns the name of the package that files declare. If they disagree, it
// prefers a library, because the usual cause is a generator without a build constraint.
func packageName(files []header) (name string) {
	for _, h := range files {
		if !h.isTest() && (name == "" || name == "main") {
			name = h.name
		}
	}
	return name
}

// readHeader decompresses no more of f than it needs to parse the package clause.
func readHeader(f *ziptree.File) (header, bool) {
	for _, limit := range []int64{4 << 10, maxHeader} {
		src, err := f.Read(limit)
		if err != nil {
			break
		}
		file, err := parser.ParseFile(token.NewFileSet(), "", src, parser.PackageClauseOnly|parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			continue
		}
		if end := int64(file.Name.End() - file.FileStart); end < limit { // otherwise the name may be cut off
			return header{f, append(src[:end:end], '\n'), file.Name.Name, commentText(file.Doc)}, true
		}
	}
	return header{}, false
}

func commentText(c *ast.CommentGroup) string { return source.Visible(c.Text()) }

// builds reports whether the file's name and build constraints match a platform, with cgo enabled.
func (h header) builds(platform string) bool {
	ctx := build.Context{
		Compiler:    "gc",
		CgoEnabled:  true,
		ReleaseTags: build.Default.ReleaseTags,
		OpenFile:    func(string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(h.src)), nil },
	}
	ctx.GOOS, ctx.GOARCH, _ = strings.Cut(platform, "/")
	if ctx.GOARCH == "amd64" {
		ctx.ToolTags = []string{"amd64.v1"}
	}
	ok, err := ctx.MatchFile("", path.Base(h.file.Name))
	return ok && err == nil
}

// deprecated reports whether a paragraph of a doc comment is a deprecation notice.
func deprecated(text string) bool {
	return strings.Contains("\n\n"+text, "\n\nDeprecated:")
}
