package gossipkey

import (
	"bytes"
	"crypto/aes"
	"encoding/base64"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGossipKeyFileAcceptsCommonFormats(t *testing.T) {
	t.Parallel()
	key := append([]byte{0xfb, 0xff}, bytes.Repeat([]byte{7}, 30)...) // has + and / in base64
	text := base64.StdEncoding.EncodeToString(key)
	for name, saved := range map[string]string{
		"plain":                  text + "\n",
		"CRLF":                   text + "\r\n",
		"with a byte-order mark": "\ufeff" + text,
		"UTF-16 from PowerShell": "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00\r\x00\n\x00",
		"trailing comment":       text + " # since May",
		"with comments before":   "# since May\n\n" + text,
		"in quotes":              `"` + text + `"`,
		"with its name":          "GOSSIP_KEY=" + text,
		"in YAML":                "gossip-key: '" + text + "' # since May",
		"keyring of Consul":      "[\n  \"" + text + "\"\n]",
		"without padding":        strings.TrimRight(text, "="),
		"URL-safe base64":        base64.URLEncoding.EncodeToString(key),
		"in hex":                 hex.EncodeToString(key),
	} {
		path := filepath.Join(t.TempDir(), "gossip.key")
		if err := os.WriteFile(path, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		keys, err := Read(path)
		if err != nil || len(keys) != 1 || !bytes.Equal(keys[0], key) {
			t.Errorf("%s: got %x, %v", name, keys, err)
		}
	}
}

// The error must not suggest generating a key, because a new key would not match the other members'
// key.
func TestInvalidKeyErrorAdvisesCopyingFromAnotherMember(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                         "no key found",
		"# nothing":                "no key found",
		"\nQUJDREVGR0g=":           "line 2 decodes to 8 bytes, not 16, 24 or 32",
		"QUJDREVGR0hJSktMTU5P UFE": "line 1 is not base64",
	} {
		_, err := parseKeys(text)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "another member") || strings.Contains(err.Error(), "openssl rand") {
			t.Errorf("%q: got %v, want %q and advice to copy the key", text, err, want)
		}
	}
}

// FuzzParseKeys checks that parsed keys have a valid length, and that a valid key in standard
// base64 is parsed correctly.
func FuzzParseKeys(f *testing.F) {
	for _, seed := range []string{"", "QUJDREVGR0hJSktMTU5PUA==", "#\n\"QUJDREVGR0hJSktMTU5PUA\", # a", "[a=b]", strings.Repeat("0f", 32)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		keys, err := parseKeys(text)
		for _, key := range keys {
			if _, err := aes.NewCipher(key); err != nil {
				t.Errorf("%q: got a key of %d bytes", text, len(key))
			}
		}
		line := strings.TrimSpace(text)
		if key, decodeErr := base64.StdEncoding.DecodeString(line); decodeErr == nil && !strings.ContainsAny(line, "\r\n") && isAESKey(key) &&
			(err != nil || !bytes.Equal(keys[0], key)) {
			t.Errorf("%q: got %x, %v, want %x", text, keys, err, key)
		}
	})
}
