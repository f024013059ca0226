// Package textfile reads user-written text files with a size limit.
//
// Decode handles byte order marks, UTF-16 and all line endings. Code that parses such a file calls
// Decode first, so that the file has the same meaning whichever editor or system saved it.
package textfile

import (
	"bytes"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode converts data to UTF-8 with \n line endings and no byte order mark. UTF-16 needs such a mark.
// Invalid UTF-8 is left unchanged, because it may be in a comment.
func Decode(data []byte) []byte {
	data, _, _ = transform.Bytes(unicode.BOMOverride(transform.Nop), data) // invalid UTF-16 is replaced, and is no error
	if bytes.IndexByte(data, '\r') < 0 {
		return data
	}
	data = bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
}

// Unquote removes one pair of enclosing quotes, which env files and pasted text often retain. Text
// with more quotes of the same kind inside, such as "a","b", is a list of quoted items and is left
// unchanged.
func Unquote(text string) string {
	for _, pair := range [][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"„", "“"}, {"«", "»"}} {
		inner, opened := strings.CutPrefix(text, pair[0])
		inner, closed := strings.CutSuffix(inner, pair[1])
		if opened && closed && !strings.Contains(inner, pair[0]) && !strings.Contains(inner, pair[1]) {
			return inner
		}
	}
	return text
}

var (
	valueName    = regexp.MustCompile(`^(- +)?((export +)?[A-Za-z][\w.-]*( *= *|: +))?`)
	valueQuoted  = regexp.MustCompile(`^(?:"([^"]+)"|'([^']+)') *,?(?:\s+#.*)?$`)
	valueComment = regexp.MustCompile(`\s+#.*$`)
)

// Value strips the syntax that is often copied along with a value: a leading "- " or name ("KEY=",
// "export KEY=", "key: "), enclosing quotes, and a trailing comment that starts with white space
// and #.
func Value(line string) string {
	line = strings.TrimSpace(line)
	value := line[len(valueName.FindString(line)):]
	if value == "" || value[0] == '=' { // the = is base64 padding, not an assignment
		value = line
	}
	if m := valueQuoted.FindStringSubmatch(value); m != nil {
		return m[1] + m[2]
	}
	return valueComment.ReplaceAllString(value, "")
}
