package fileview

import (
	"fmt"
	"html/template"
	"strings"
	"unicode"
)

// hidden reports whether r is invisible or changes the display of other characters.
// Joiners are exempt because emoji and several scripts need them.
func hidden(r rune) bool {
	if r <= '~' {
		return r < ' ' && r != '\n' && r != '\t'
	}
	return unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp) && !unicode.Is(unicode.Join_Control, r)
}

// Normalize removes a byte order mark, converts CRLF to LF and replaces invalid UTF-8.
func Normalize(data []byte) string {
	s := strings.TrimPrefix(string(data), "\ufeff")
	return strings.ToValidUTF8(strings.ReplaceAll(s, "\r\n", "\n"), "\ufffd")
}

// Visible replaces control and format characters, except newlines and tabs, with their code points.
func Visible(s string) string { return replaceHidden(s, "‹%U›") }

// VisibleName is like Visible, but also replaces newlines and tabs.
func VisibleName(s string) string {
	return strings.ReplaceAll(strings.ReplaceAll(Visible(s), "\n", "‹U+000A›"), "\t", "‹U+0009›")
}

// Escape returns s as HTML in which control and format characters are visible.
func Escape(s string) template.HTML {
	return template.HTML(replaceHidden(template.HTMLEscapeString(s), `<span class="ctl">%U</span>`))
}

func replaceHidden(s, format string) string {
	if !strings.ContainsFunc(s, hidden) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		if hidden(r) {
			fmt.Fprintf(&b, format, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// Preformatted returns text as a pre element.
func Preformatted(text string) template.HTML {
	return `<pre tabindex="0">` + Escape(text) + `</pre>`
}
