package textfmt

import (
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestLineSanitizesAndTruncatesText(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                     "",
		" \n ":                                 "",
		"not found":                            "not found",
		"\tnot\r\n  found:\x00 v1.0.0\n":       "not found: v1.0.0",
		"\x1b[31mred":                          "[31mred",
		"bad \xff byte":                        "bad \uFFFD byte",
		"a text that is longer than it may be": "a text that is longer th…",
	} {
		if got := Line(text, 28); got != want {
			t.Errorf("Line(%q) = %q, want %q", text, got, want)
		}
	}
}

func FuzzLine(f *testing.F) {
	f.Add("404 page\nnot found", 10)
	f.Add(strings.Repeat("ä \x00", 9), 12)
	f.Fuzz(func(t *testing.T, text string, limit int) {
		limit = 8 + max(limit, -limit, 0)%600
		got := Line(text, limit)
		if len(got) > limit || !utf8.ValidString(got) {
			t.Errorf("Line(%q, %d) = %q of %d bytes", text, limit, got, len(got))
		}
		if strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsGraphic(r) }) || strings.TrimSpace(got) != got {
			t.Errorf("Line(%q, %d) = %q has non-graphic characters or surrounding space", text, limit, got)
		}
	})
}
