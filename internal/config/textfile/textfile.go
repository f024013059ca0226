// Package textfile reads user-written text files with a size limit.
//
// Decode handles byte order marks, UTF-16 and all line endings. Every reader of such a file calls
// it first, so that a file has the same meaning wherever it was saved.
package textfile

import (
	"bytes"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
)

// Decode returns data as UTF-8 without a byte-order mark and with \n at the end of lines.
// UTF-16 is recognised by its mark, and without one by the zero byte beside an ASCII
// character at the start. Bytes that are no UTF-8 stay as they are: they may stand in a
// comment.
func Decode(data []byte) []byte {
	if order, ok := utf16Order(data); ok {
		if text, err := unicode.UTF16(order, unicode.UseBOM).NewDecoder().Bytes(data); err == nil {
			data = text
		}
	}
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	if bytes.IndexByte(data, '\r') < 0 {
		return data
	}
	data = bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
}

// Unquote takes off the pair of quotes that shells and YAML want, and that env files and
// copied text keep. Text with more of them stays as it is: they belong to its parts.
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

// utf16Order reports whether data is UTF-16, and in which byte order where no mark says so.
func utf16Order(data []byte) (order unicode.Endianness, ok bool) {
	if len(data) < 2 {
		return order, false
	}
	switch first, second := data[0], data[1]; {
	case first == 0xff && second == 0xfe, first != 0 && second == 0:
		return unicode.LittleEndian, true
	case first == 0xfe && second == 0xff, first == 0 && second != 0:
		return unicode.BigEndian, true
	default:
		return order, false
	}
}

var (
	valueName    = regexp.MustCompile(`^(- +)?((export +)?[A-Za-z][\w.-]*( *= *|: +))?`)
	valueQuoted  = regexp.MustCompile(`^(?:"([^"]+)"|'([^']+)') *,?(?:\s+#.*)?$`)
	valueComment = regexp.MustCompile(`\s+#.*$`)
)

// Value returns the value in a line that should hold nothing else: it leaves out a name
// before it ("KEY=", "export KEY=", "key: "), quotes around it, and a comment behind it,
// which begins with white space and #.
func Value(line string) string {
	line = strings.TrimSpace(line)
	value := line[len(valueName.FindString(line)):]
	if value == "" || value[0] == '=' { // base64 ends so, and is no name
		value = line
	}
	if m := valueQuoted.FindStringSubmatch(value); m != nil {
		return m[1] + m[2]
	}
	return valueComment.ReplaceAllString(value, "")
}
