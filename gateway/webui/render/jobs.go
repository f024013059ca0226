package render

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/godoc"
	"github.com/ringmod/ringmod/gateway/webui/render/markdown"
	"github.com/ringmod/ringmod/gateway/webui/render/ziptree"
)

const maxReadme = 512 << 10

// Values of the Limit fields.
const (
	limitNothing    = "This content is not shown because rendering exceeded the time or memory limit."
	limitPackages   = "Packages are not listed because rendering exceeded the time or memory limit."
	limitDocs       = "Declarations are not shown because rendering exceeded the time or memory limit. Read the source files instead."
	limitPlain      = "This file is shown as plain text because rendering exceeded the time or memory limit."
	limitComplex    = "This file is shown as plain text because its tables or nesting exceed the rendering limits."
	limitReadmeSize = "This file exceeds 512 KiB, so only its beginning is shown, as plain text."
)

type view int

const (
	overviewView view = iota
	packageView
	sourceView
)

type request struct {
	View   view
	Module module.Version
	Name   string
	Links  Links
}

// result is a message from the worker process. One field is set.
type result struct {
	Overview *Overview
	Package  *Package
	Source   *Source
	NotExist bool
	Error    string
}

// job is a request inside the worker process. Before each step that might exceed a limit,
// it sends the result to show if the process does not survive that step.
type job struct {
	request
	tree *ziptree.Tree
	send func(result)
}

func handle(req request, file *os.File, send func(result)) {
	j := &job{request: req, send: send}
	if err := j.run(file); err != nil {
		send(result{NotExist: errors.Is(err, fs.ErrNotExist), Error: err.Error()})
	}
}

func (j *job) run(file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if j.tree, err = ziptree.Open(file, info.Size(), j.Module); err != nil {
		return err
	}
	d, f := j.tree.Dirs[j.Name], j.tree.Files[j.Name]
	switch {
	case j.View == overviewView:
		return j.overview(d)
	case j.View == packageView && d != nil:
		return j.documentation(d)
	case j.View == sourceView && d != nil:
		j.send(result{Source: fileview.List(d, j.Links)})
		return nil
	case j.View == sourceView && f != nil:
		return j.file(f)
	}
	return fs.ErrNotExist
}

func (j *job) overview(root *ziptree.Dir) error {
	readme, format, err := j.readme(root)
	if err != nil {
		return err
	}
	j.send(result{Overview: &Overview{Readme: readme, Limit: limitPackages}})
	res := result{Overview: &Overview{Readme: readme, Packages: godoc.List(j.tree, root, j.Links)}}
	j.finish(res, format)
	return nil
}

func (j *job) documentation(d *ziptree.Dir) error {
	readme, format, err := j.readme(d)
	if err != nil {
		return err
	}
	pkg := godoc.Find(j.tree, d, j.Links)
	fallback := pkg.Plain()
	fallback.Readme, fallback.Limit = readme, limitDocs
	for _, sub := range d.Dirs {
		fallback.Packages = append(fallback.Packages, godoc.List(j.tree, sub, j.Links)...)
	}
	j.send(result{Package: fallback})

	full, err := pkg.Render()
	if err != nil {
		return err
	}
	full.Readme, full.Packages = readme, fallback.Packages
	j.finish(result{Package: full}, format)
	return nil
}

// finish sends res, and sends it again after formatReadme, if not nil, has updated it.
func (j *job) finish(res result, formatReadme func()) {
	j.send(res)
	if formatReadme != nil {
		formatReadme()
		j.send(res)
	}
}

func (j *job) file(f *ziptree.File) error {
	plain, err := fileview.File(f, false)
	if err != nil {
		return err
	}
	if path.Ext(f.Name) != ".go" {
		j.send(result{Source: plain})
		return nil
	}
	plain.Limit = strings.TrimSpace(limitPlain + " " + plain.Limit)
	j.send(result{Source: plain})
	highlighted, err := fileview.File(f, true)
	if err == nil {
		j.send(result{Source: highlighted})
	}
	return err
}

// readme returns the README of d, if any, as plain text. For Markdown, it also returns
// a function that formats the README in place.
func (j *job) readme(d *ziptree.Dir) (readme *Readme, format func(), err error) {
	f, isMarkdown := findReadme(d)
	if f == nil {
		return nil, nil, nil
	}
	data, err := f.Read(maxReadme)
	if err != nil {
		return nil, nil, err
	}
	text := fileview.Normalize(data)
	readme = &Readme{Name: fileview.VisibleName(f.Name), URL: j.Links.Source(f.Name), HTML: fileview.Preformatted(text)}
	if f.Size > maxReadme {
		readme.Limit = limitReadmeSize
	} else if isMarkdown {
		readme.Limit = limitPlain
		format = func() {
			readme.Limit = limitComplex
			if html, err := markdown.Render(text, d.Name, j.sourceURL); err == nil {
				readme.HTML, readme.Limit = html, ""
			}
		}
	}
	return readme, format, nil
}

// findReadme returns the README of d, preferring Markdown to other formats.
func findReadme(d *ziptree.Dir) (readme *ziptree.File, isMarkdown bool) {
	for _, f := range d.Files {
		switch strings.ToLower(path.Base(f.Name)) {
		case "readme.md", "readme.markdown":
			return f, true
		case "readme", "readme.txt", "readme.rst", "readme.adoc", "readme.org":
			readme = f
		}
	}
	return readme, false
}

func (j *job) sourceURL(name string) string {
	if j.tree.Files[name] == nil && j.tree.Dirs[name] == nil {
		return ""
	}
	return j.Links.Source(name)
}
