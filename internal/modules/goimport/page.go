package goimport

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// ParsePage returns the go-import tags in the head of a page. It is as tolerant as the go command, which
// reads the page as lenient XML and stops at the first syntax error. An error is that of r.
func ParsePage(r io.Reader) ([]Tag, error) {
	page := &errorRecorder{r: r}
	d := xml.NewDecoder(page)
	d.Strict = false
	d.CharsetReader = func(charset string, text io.Reader) (io.Reader, error) {
		if !strings.EqualFold(charset, "ascii") { // the decoder handles UTF-8 itself
			return nil, errors.ErrUnsupported
		}
		return text, nil
	}
	var tags []Tag
	for {
		token, err := d.RawToken()
		if err != nil {
			return tags, page.err
		}
		switch e := token.(type) {
		case xml.EndElement:
			if strings.EqualFold(e.Name.Local, "head") {
				return tags, nil
			}
		case xml.StartElement:
			if strings.EqualFold(e.Name.Local, "body") {
				return tags, nil
			}
			if tag, ok := tagOf(e); ok {
				tags = append(tags, tag)
			}
		}
	}
}

func tagOf(e xml.StartElement) (Tag, bool) {
	attrs := map[string]string{}
	for _, a := range slices.Backward(e.Attr) { // the first of a name wins
		attrs[strings.ToLower(a.Name.Local)] = a.Value
	}
	fields := strings.Fields(attrs["content"])
	isImportTag := strings.EqualFold(e.Name.Local, "meta") && attrs["name"] == "go-import"
	if !isImportTag || len(fields) < 3 || len(fields) > 4 {
		return Tag{}, false
	}
	tag := Tag{Prefix: fields[0], VCS: fields[1], URL: fields[2]}
	if len(fields) == 4 {
		tag.Subdir = fields[3]
	}
	return tag, true
}

type errorRecorder struct {
	r   io.Reader
	err error // other than io.EOF
}

func (e *errorRecorder) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	if err != nil && err != io.EOF {
		e.err = err
	}
	return n, err
}

// Select returns the tag of a page that applies to path, or why the go command accepts none.
// A tag that names a module proxy takes precedence.
func Select(tags []Tag, path string) (Tag, error) {
	tags = sliceutil.Filter(tags, func(t Tag) bool { return HasPathPrefix(path, t.Prefix) })
	if proxies := sliceutil.Filter(tags, func(t Tag) bool { return t.VCS == "mod" }); len(proxies) > 0 {
		tags = proxies
	}
	if len(tags) == 0 {
		return Tag{}, errors.New("no go-import meta tags match the path")
	}
	tag := tags[0]
	u, err := url.Parse(tag.URL)
	switch {
	case len(tags) > 1:
		return Tag{}, errors.New("multiple go-import meta tags match the path")
	case !slices.Contains([]string{"bzr", "fossil", "git", "hg", "mod", "svn"}, tag.VCS):
		return Tag{}, fmt.Errorf("the go-import tag names the unknown version control system %.20q", tag.VCS)
	case err != nil, u.Scheme == "", u.Scheme == "file", u.Host == "":
		return Tag{}, errors.New("the go-import tag has an invalid repository URL")
	case strings.HasPrefix(tag.Subdir, "/"), strings.HasPrefix(tag.Subdir, "-"):
		return Tag{}, errors.New("the go-import tag has an invalid subdirectory")
	}
	return tag, nil
}
