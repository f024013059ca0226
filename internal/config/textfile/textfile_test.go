package textfile_test

import (
	"bytes"
	"testing"
	"unicode/utf16"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// encodeUTF16 encodes text as big- or little-endian UTF-16.
func encodeUTF16(text string, bigEndian bool) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		if bigEndian {
			b = append(b, byte(unit>>8), byte(unit))
		} else {
			b = append(b, byte(unit), byte(unit>>8))
		}
	}
	return string(b)
}

func TestDecodeNormalizesEncodingsAndLineEndings(t *testing.T) {
	t.Parallel()
	const want = "# für alle\nci  s3cret\n\n"
	for name, saved := range map[string]string{
		"plain UTF-8":                   want,
		"UTF-8 with a byte order mark":  "\ufeff" + want,
		"Windows line ends":             "# für alle\r\nci  s3cret\r\n\r\n",
		"old Mac line ends":             "# für alle\rci  s3cret\r\r",
		"two kinds of line ends":        "# für alle\r\nci  s3cret\n\r\n",
		"UTF-16, little endian":         encodeUTF16("\ufeff"+want, false),
		"UTF-16, big endian":            encodeUTF16("\ufeff"+want, true),
		"UTF-16 with Windows line ends": encodeUTF16("\ufeff# für alle\r\nci  s3cret\r\n\r\n", false),
	} {
		if got := string(textfile.Decode([]byte(saved))); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestDecodeLeavesInvalidUTF8Unchanged(t *testing.T) {
	t.Parallel()
	for _, saved := range []string{"", "x", "\xff", "# f\xfcr alle\nci s3cret\n"} {
		if got := string(textfile.Decode([]byte(saved))); got != saved {
			t.Errorf("got %q, want %q", got, saved)
		}
	}
}

func TestUnquoteRemovesOnePairOfQuotes(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"": "", "a": "a", `"a b"`: "a b", `'a'`: "a", "`a`": "a", `""`: "", `'"a"'`: `"a"`, "“a”": "a", "„a“": "a",
		`"`: `"`, `"a`: `"a`, `a"`: `a"`, `"a'`: `"a'`, `"a","b"`: `"a","b"`, ` "a"`: ` "a"`,
	} {
		if got := textfile.Unquote(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// FuzzDecode checks that the result has no carriage returns, and that Decode is idempotent for
// input that starts with ASCII and has no zero bytes.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{"", "a\r\nb", "\ufeffa", encodeUTF16("\ufeffa\r\n", false), encodeUTF16("a", true), "\xff\xfe", "\xfe\xff\x00"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text := textfile.Decode(bytes.Clone(data))
		if bytes.IndexByte(text, '\r') >= 0 {
			t.Errorf("%q: %q has a carriage return", data, text)
		}
		if len(data) > 0 && data[0] != 0 && bytes.IndexByte(data, 0) < 0 && data[0] < 0x80 && !bytes.Equal(textfile.Decode(text), text) {
			t.Errorf("%q: %q is not the same when it is decoded again", data, text)
		}
	})
}
