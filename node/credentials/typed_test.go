package credentials_test

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/node/credentials"
)

func TestSecretThatMayBeAPathIsUsedWithOneWarningThatOmitsIt(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]int{
		"./hunter2": 1, "../hunter2": 1, `.\hunter2`: 1, `C:\hunter2`: 1, "File:hunter2": 1, "file=hunter2": 1, "@/run/hunter2": 1,
		"secrets/hunter2.token": 1, "hunter2-exists": 1,
		"hunter2": 0, "glpat-hunter2.01.abc": 0, "ab/hunter2+c==": 0, ".hunter2": 0, "@hunter2": 0,
	} {
		for _, key := range []string{"token", "password"} {
			var out strings.Builder
			dir := t.TempDir()
			write(t, filepath.Join(dir, "hunter2-exists"), "secret")
			file := write(t, filepath.Join(dir, "c.yaml"), "git.example.com: {login: x, "+key+": '"+value+"'}")
			c, err := credentials.Open(credentials.Config{File: file, Private: private, Logger: slog.New(slog.NewTextHandler(&out, nil))})
			if err != nil {
				t.Fatal(err)
			}
			e, _ := c.For(t.Context(), "git.example.com/x")
			if e.Password != value || strings.Count(out.String(), "file:PATH") != want || strings.Contains(out.String(), "hunter2") {
				t.Errorf("%s: %s: got password %q and log %q, want %d warnings", key, value, e.Password, &out, want)
			}
		}
	}
}

func TestKeysSurviveChangedLineBreaksButNotTruncation(t *testing.T) {
	t.Parallel()
	generated, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	key := string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(generated)}))
	for _, fields := range []string{"github-app-id: 7, github-app-key", "ssh-key"} {
		load := func(text string) ([32]byte, error) {
			c, err := open(t, "github.com/acme: {"+fields+": 'file:"+write(t, filepath.Join(t.TempDir(), "key"), text)+"'}")
			if err != nil {
				return [32]byte{}, err
			}
			e, _ := c.For(t.Context(), "github.com/acme/x")
			return e.Fingerprint(), nil
		}
		want, _ := load(key)
		variants := []string{base64.StdEncoding.EncodeToString([]byte(key))}
		for _, lineBreak := range []string{`\n`, `\r\n`, " ", ""} {
			text := strings.ReplaceAll(key, "\n", lineBreak)
			variants = append(variants, text, `"`+text+`"`)
		}
		for _, text := range variants {
			if got, err := load(text); err != nil || got != want {
				t.Errorf("%s: %.40q is not read as the original key: %v", fields, text, err)
			}
		}
		if _, err := load(key[:200]); err == nil || strings.Contains(err.Error(), "file:PATH") {
			t.Errorf("%s: truncated key in a file: got %v, want an error without advice to use a file", fields, err)
		}
	}
}
