package hook

import (
	"bytes"
	"log/slog"
	"slices"
	"testing"
)

// FuzzParseSecrets checks that every line of a valid file, except blank lines and comments, is
// accepted verbatim as a secret, and that no secret is shorter than minSecret.
func FuzzParseSecrets(f *testing.F) {
	for _, seed := range []string{"", "0123456789abcdef", "# a\n\"0123456789abcdef\" # b\n", "SECRET=0123456789abcdef", "hunter2 # the secret", "a b c d e f g h i j"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		secrets, err := parseSecrets(data, slog.New(slog.DiscardHandler))
		if err != nil {
			return
		}
		for line := range bytes.Lines(data) {
			line = bytes.TrimSpace(line)
			if len(line) > 0 && line[0] != '#' && !slices.ContainsFunc(secrets, func(s []byte) bool { return bytes.Equal(s, line) }) {
				t.Errorf("%q: the line %q is not accepted as a secret", data, line)
			}
		}
		for _, secret := range secrets {
			if len(secret) < minSecret {
				t.Errorf("%q: the short secret %q is accepted", data, secret)
			}
		}
	})
}
