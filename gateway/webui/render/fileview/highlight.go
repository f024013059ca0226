package fileview

import (
	"go/scanner"
	"go/token"
	"html/template"
	"strings"
)

// Anchor describes the markup of an identifier. At most one field is set.
type Anchor struct {
	ID  string // the identifier defines this anchor
	URL string // the identifier links here
}

// Highlight returns Go code as HTML in which no element spans lines. The code need not
// be valid. The nth identifier gets anchors[n], if that exists.
func Highlight(code string, anchors []Anchor) template.HTML {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(code))
	// The scanner drops carriage returns from literals, which would change their length.
	s.Init(file, []byte(strings.ReplaceAll(code, "\r", " ")), nil, scanner.ScanComments)

	var b strings.Builder
	written := 0
	for {
		pos, tok, lit := s.Scan()
		if tok == token.EOF {
			break
		}
		var open string
		end := "</span>"
		switch {
		case tok == token.COMMENT:
			open = `<span class="tok-c">`
		case tok == token.STRING, tok == token.CHAR:
			open = `<span class="tok-s">`
		case tok == token.INT, tok == token.FLOAT, tok == token.IMAG:
			open = `<span class="tok-n">`
		case tok.IsKeyword():
			open = `<span class="tok-k">`
		case tok == token.IDENT && len(anchors) > 0:
			if a := anchors[0]; a.ID != "" {
				open = `<span id="` + template.HTMLEscapeString(a.ID) + `">`
			} else if a.URL != "" {
				open, end = `<a href="`+template.HTMLEscapeString(a.URL)+`">`, "</a>"
			}
			anchors = anchors[1:]
		}
		if open == "" {
			continue
		}
		start := file.Offset(pos)
		b.WriteString(string(Escape(code[written:start])))
		written = start + len(lit)
		b.WriteString(open + strings.ReplaceAll(string(Escape(code[start:written])), "\n", end+"\n"+open) + end)
	}
	b.WriteString(string(Escape(code[written:])))
	return template.HTML(b.String())
}
