// Package fileview renders directory listings, text files and Go code.
package fileview

import (
	"bytes"
	"html/template"
	"path"
	"strings"

	"github.com/ringmod/ringmod/gateway/webui/render/rendered"
	"github.com/ringmod/ringmod/gateway/webui/render/ziptree"
)

const (
	maxBytes   = 2 << 20
	maxLines   = 100_000
	maxEntries = 10_000
	sniffBytes = 8000 // a NUL byte within this prefix marks a file as binary
)

// List returns the listing of a directory.
func List(d *ziptree.Dir, links rendered.Links) *rendered.Source {
	s := &rendered.Source{Name: VisibleName(d.Name), Dir: true, Bytes: d.Size}
	for _, sub := range d.Dirs {
		s.Entries = append(s.Entries, rendered.Entry{Name: VisibleName(path.Base(sub.Name)), URL: links.Source(sub.Name), Dir: true, Bytes: sub.Size})
	}
	for _, f := range d.Files {
		s.Entries = append(s.Entries, Entry(f, links))
	}
	if len(s.Entries) > maxEntries {
		s.Entries, s.Limit = s.Entries[:maxEntries], "Only the first 10,000 entries are shown."
	}
	return s
}

// Entry returns the row of a file in a listing.
func Entry(f *ziptree.File, links rendered.Links) rendered.Entry {
	return rendered.Entry{Name: VisibleName(path.Base(f.Name)), URL: links.Source(f.Name), Bytes: f.Size}
}

// File returns the lines of a file, optionally highlighted as Go code.
func File(f *ziptree.File, highlight bool) (*rendered.Source, error) {
	data, err := f.Read(maxBytes)
	if err != nil {
		return nil, err
	}
	s := &rendered.Source{Name: VisibleName(f.Name), Bytes: f.Size}
	s.Binary = bytes.IndexByte(data[:min(len(data), sniffBytes)], 0) >= 0
	if s.Binary || len(data) == 0 {
		return s, nil
	}
	if f.Size > maxBytes {
		s.Limit = "Only the first 2 MiB of this file are shown."
	}
	text := strings.TrimSuffix(Normalize(data), "\n")
	if lines := strings.SplitN(text, "\n", maxLines+1); len(lines) > maxLines {
		text, s.Limit = strings.Join(lines[:maxLines], "\n"), "Only the first 100,000 lines of this file are shown."
	}
	var html template.HTML
	if highlight {
		html = Highlight(text, nil)
	} else {
		html = Escape(text)
	}
	for line := range strings.SplitSeq(string(html), "\n") {
		s.Lines = append(s.Lines, template.HTML(line))
	}
	return s, nil
}
