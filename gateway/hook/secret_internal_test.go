package hook

import (
	"bytes"
	"encoding/base64"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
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

func TestStandardSignatureMustCoverTheDeliveryWithAStrongKey(t *testing.T) {
	t.Parallel()
	const key, weak = "0123456789abcdef", "0123456789abcde"
	encode := base64.StdEncoding.EncodeToString
	file := filepath.Join(t.TempDir(), "secrets")
	if err := os.WriteFile(file, []byte("whsec_"+encode([]byte(key))+"\nwhsec_"+encode([]byte(weak))), 0o600); err != nil {
		t.Fatal(err)
	}
	secrets, err := OpenSecrets(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		prefix, key, signed string
		want                bool
	}{
		{"v1,", key, "id.1.body", true},
		{"v1,AAAA v1,", key, "id.1.body", true},
		{"", key, "id.1.body", false},
		{"v1,", key + "x", "id.1.body", false},
		{"v1,", weak, "id.1.body", false},
		{"v1,", key, "other.1.body", false},
		{"v1,", key, "id.2.body", false},
		{"v1,", key, "id.1.other", false},
	} {
		h := http.Header{standardID: {"id"}, standardTime: {"1"}, standardSignature: {tt.prefix + encode(sign([]byte(tt.key), []byte(tt.signed)))}}
		if got := secrets.match(t.Context(), h, []byte("body")); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
