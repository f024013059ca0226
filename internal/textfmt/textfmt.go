// Package textfmt formats lists, counts and sizes, and sanitizes untrusted text for terminals, logs
// and protobuf.
package textfmt

import (
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Line returns text as one line of at most limit bytes. Runs of white space and non-graphic
// characters become one space, because the go command discards an error message that contains a
// non-graphic character. Invalid UTF-8 becomes U+FFFD, and truncated text ends in an ellipsis.
func Line(text string, limit int) string {
	var b strings.Builder
	gap := false
	for _, r := range text {
		if unicode.IsSpace(r) || !unicode.IsGraphic(r) {
			gap = b.Len() > 0
			continue
		}
		if b.Len()+len(" ")+utf8.RuneLen(r)+len("…") > limit {
			return b.String() + "…"
		}
		if gap {
			b.WriteByte(' ')
			gap = false
		}
		b.WriteRune(r)
	}
	return b.String()
}

// Duration rounds d to one unit, as in "3 minutes".
func Duration(d time.Duration) string {
	for _, unit := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, "day"}, {time.Hour, "hour"}, {time.Minute, "minute"}} {
		if d >= 2*unit.size || d >= unit.size && unit.size > time.Minute {
			n := int((d + unit.size/2) / unit.size)
			return Number(n, unit.name, unit.name+"s")
		}
	}
	return Number(max(1, int(d.Round(time.Second)/time.Second)), "second", "seconds")
}
