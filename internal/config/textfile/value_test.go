package textfile_test

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

func TestValueIsExtractedWithoutVariableNameQuotesOrComment(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"":                           "",
		"s3cret":                     "s3cret",
		"  s3cret\t":                 "s3cret",
		"s3cret # of the team":       "s3cret",
		"s3cret\t#":                  "s3cret",
		"s3cret#1":                   "s3cret#1",
		`"s3cret"`:                   "s3cret",
		`'s3cret' # of the team`:     "s3cret",
		`"s3 # cret"`:                "s3 # cret",
		`"s3cret",`:                  "s3cret",
		`"s3cret`:                    `"s3cret`,
		`s3"cret"`:                   `s3"cret"`,
		`""`:                         `""`,
		"SECRET=s3cret":              "s3cret",
		"export SECRET='s3cret'":     "s3cret",
		"secret: s3cret # here":      "s3cret",
		`- "s3cret"`:                 "s3cret",
		"SECRET =  s3cret":           "s3cret",
		"SECRET=":                    "SECRET=",
		"QUJD==":                     "QUJD==",
		"KEY=QUJD==":                 "QUJD==",
		"9=s3cret":                   "9=s3cret",
		"a:b":                        "a:b",
		"correct horse":              "correct horse",
		"whsec_MfKQ9r8GKYqrTwjUPD8=": "whsec_MfKQ9r8GKYqrTwjUPD8=",
	} {
		if got := textfile.Value(line); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}

// FuzzValue checks that the value is a substring of the line, and is empty only if the line is
// blank.
func FuzzValue(f *testing.F) {
	for _, seed := range []string{"", "a b # c", `export A="b" # c`, "a: 'b'", "- a=", "=", `""`, "# a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, line string) {
		got := textfile.Value(line)
		if !strings.Contains(line, got) || got == "" && strings.TrimSpace(line) != "" {
			t.Errorf("%q: got %q", line, got)
		}
	})
}
