package access

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

// FuzzParse checks that CRLF line endings and a byte-order mark do not change the result, and that
// errors never reveal a token (the middle field of a line with three fields).
func FuzzParse(f *testing.F) {
	const token = "ci-JX2wq5bTdcqHmS"
	for _, seed := range []string{
		"ci " + token + " *,!github.com/acme/... # until May\nanyone - *.example.com;a.example/x.git",
		"#ci " + token + " *\nx \"" + token + "\" 'A.example/b'",
		"ci SHA256:" + strings.Repeat("9f", 32) + " *",
		"ci git.example.com " + token + ".example@x",
		"ci " + token + " -a.example",
		"ci " + token + " * expires=2030-01-31",
		"ci oidc:https://issuer.test a.test/{owner} audience=a claim.repository=acme/* publish=a.test/{repository}.git",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if !utf8.Valid(data) || bytes.ContainsAny(data, "\x00\r\ufeff") {
			t.Skip("not for this test")
		}
		got, err := parse(data, false)
		again, errAgain := parse(append([]byte("\ufeff"), bytes.ReplaceAll(data, []byte("\n"), []byte("\r\n"))...), false)
		if !reflect.DeepEqual(got, again) || (err == nil) != (errAgain == nil) {
			t.Errorf("%q: got %v, %v, but with CRLF and a byte-order mark %v, %v", data, got, err, again, errAgain)
		}
		if err == nil {
			return
		}
		for line := range strings.Lines(string(data)) {
			words := strings.Fields(line)
			if len(words) == 3 && len(words[1]) >= minToken && strings.Count(string(data), words[1]) == 1 && strings.Contains(err.Error(), words[1]) {
				t.Errorf("%q: the error contains a token: %v", data, err)
			}
		}
	})
}
