// Package godoc finds the packages of a module and renders their documentation.
// Its time and memory use are not bounded, so call it only in a worker process.
package godoc

import (
	"bytes"
	"cmp"
	"errors"
	"go/ast"
	"go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/rendered"
	"github.com/ringmod/ringmod/gateway/webui/render/ziptree"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	maxHeader   = 1 << 20 // the bytes before the end of the package clause
	maxSynopsis = 500
	// Build constraints are evaluated for at least Go 1.minRelease, the newest release whose syntax
	// this package parses.
	minRelease = 27
)

// platforms lists the build targets in order of preference.
var platforms = []string{"linux/amd64", "windows/amd64", "darwin/amd64", "js/wasm", "linux/arm64", "darwin/arm64", "freebsd/amd64", "wasip1/wasm"}

var goLine = regexp.MustCompile(`(?m)^\s*go\s+1\.(\d{1,3})(?:\D|$)`)

// releaseTags returns the tags from go1.1 to the newest of minRelease, the release that built this
// program, and the release that the module requires.
func releaseTags(t *ziptree.Tree) (tags []string) {
	newest := max(minRelease, len(build.Default.ReleaseTags))
	if f := t.Files["go.mod"]; f != nil {
		data, _ := f.Read(maxHeader) // an unreadable file requires no release
		if m := goLine.FindSubmatch(data); m != nil {
			required, _ := strconv.Atoi(string(m[1]))
			newest = max(newest, required)
		}
	}
	for i := range newest {
		tags = append(tags, "go1."+strconv.Itoa(i+1))
	}
	return tags
}

// selection is the result of choosing the files of a directory's package.
type selection struct {
	summary  rendered.Summary
	files    []header
	unparsed []string // describes the non-test files without a valid package clause
	excluded []string // if no platform has a package, the names of the other non-test files
}

// header is a Go file up to its package clause.
type header struct {
	file *ziptree.File
	src  []byte
	name string // the package name
	doc  string
}

func (h header) isTest() bool { return strings.HasSuffix(h.file.Name, "_test.go") }

// List returns the packages in d and below, sorted by directory.
func List(t *ziptree.Tree, d *ziptree.Dir, links rendered.Links) []rendered.Summary {
	return list(t, d, links, releaseTags(t))
}

func list(t *ziptree.Tree, d *ziptree.Dir, links rendered.Links, tags []string) (packages []rendered.Summary) {
	if ignored(t, d.Name) {
		return nil
	}
	if s := find(t, d, links, tags, false); len(s.files) > 0 {
		packages = append(packages, s.summary)
	}
	for _, sub := range d.Dirs {
		packages = append(packages, list(t, sub, links, tags)...)
	}
	return packages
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
func find(t *ziptree.Tree, d *ziptree.Dir, links rendered.Links, tags []string, tests bool) selection {
	importPath := path.Join(t.Module.Path, d.Name)
	s := rendered.Summary{
		Dir:        fileview.VisibleName(d.Name),
		ImportPath: fileview.VisibleName(importPath),
		URL:        links.Package(d.Name),
		Internal:   slices.Contains(strings.Split(importPath, "/"), "internal"),
	}
	if ignored(t, d.Name) || module.CheckImportPath(importPath) != nil {
		return selection{summary: s}
	}
	headers, unparsed := readHeaders(d, tests)
	for _, platform := range platforms {
		files := slices.DeleteFunc(slices.Clone(headers), func(h header) bool { return !h.builds(platform, tags) })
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
		return selection{summary: s, files: files, unparsed: unparsed}
	}
	none := selection{summary: s, unparsed: unparsed}
	for _, h := range headers {
		if !h.isTest() {
			none.excluded = append(none.excluded, fileview.VisibleName(path.Base(h.file.Name)))
		}
	}
	return none
}

// readHeaders returns the headers of the Go files in d that the go command would consider, and
// describes the non-test files that have none.
func readHeaders(d *ziptree.Dir, tests bool) (headers []header, unparsed []string) {
	for _, f := range d.Files {
		name := path.Base(f.Name)
		isTest := strings.HasSuffix(name, "_test.go")
		if !strings.HasSuffix(name, ".go") || name[0] == '_' || name[0] == '.' || isTest && !tests {
			continue
		}
		switch h, err := readHeader(f); {
		case err == nil && h.name != "documentation": // the go command ignores that package
			headers = append(headers, h)
		case err != nil && !isTest:
			unparsed = append(unparsed, describeOmitted(f, err))
		}
	}
	return headers, unparsed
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
func readHeader(f *ziptree.File) (header, error) {
	var syntaxErr error
	for _, limit := range []int64{4 << 10, maxHeader} {
		src, err := f.Read(limit)
		if err != nil {
			return header{}, err
		}
		var file *ast.File
		if file, syntaxErr = parser.ParseFile(token.NewFileSet(), "", src, parser.PackageClauseOnly|parseMode); syntaxErr != nil {
			continue
		}
		if end := int64(file.Name.End() - file.FileStart); end < limit { // otherwise the name may be cut off
			return header{f, append(src[:end:end], '\n'), file.Name.Name, commentText(file.Doc)}, nil
		}
	}
	return header{}, cmp.Or(syntaxErr, errors.New("no package clause in the first 1 MiB"))
}

func commentText(c *ast.CommentGroup) string { return fileview.Visible(c.Text()) }

// builds reports whether the file's name and build constraints match a platform, with cgo enabled.
func (h header) builds(platform string, tags []string) bool {
	ctx := build.Context{
		Compiler:    "gc",
		CgoEnabled:  true,
		ReleaseTags: tags,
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
