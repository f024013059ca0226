package hook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

const (
	minSecret     = 16 // bytes; shorter secrets can be guessed
	maxSecrets    = 64
	maxSecretFile = 64 << 10
)

// Secrets is a file of webhook secrets that is reloaded when it changes. The file has one secret
// per line, and may have several to allow rotation. Lines that start with # are ignored.
type Secrets struct{ file *reload.File[[][]byte] }

// OpenSecrets reads a file of secrets. It fails if the file is missing, invalid or has no secret.
func OpenSecrets(file string, log *slog.Logger) (*Secrets, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	f, err := reload.Open(reload.Config[[][]byte]{
		File: file, Max: maxSecretFile, Logger: log,
		Parse: func(data []byte) ([][]byte, error) { return parseSecrets(data, log.With("path", file)) },
	})
	return &Secrets{f}, err
}

// AddTo makes m check the file.
func (s *Secrets) AddTo(m *reload.Monitor) { m.Add("--hook-secret-file", s.file.Check) }

func parseSecrets(data []byte, log *slog.Logger) (all [][]byte, err error) {
	n, secrets := 0, 0
	for line := range bytes.Lines(data) {
		n++
		line = bytes.TrimSpace(line)
		switch {
		case len(line) == 0 || line[0] == '#':
			continue
		case len(line) < minSecret:
			return nil, fmt.Errorf("line %d: secret is too short: %d bytes, minimum %d", n, len(line), minSecret)
		case secrets == maxSecrets:
			return nil, fmt.Errorf("too many secrets (maximum %d)", maxSecrets)
		}
		secrets++
		if secret.IsPlaceholder(string(line)) || secret.IsPlaceholder(textfile.Value(string(line))) {
			log.Warn("ignoring a webhook secret that can be guessed", "err", fmt.Errorf("line %d: the secret %w", n, secret.ErrPlaceholder))
			continue
		}
		all = append(all, candidateSecrets(line, log.With("line", n))...)
	}
	if secrets == 0 {
		return nil, fmt.Errorf("no secret found: add a line with a secret of at least %d bytes", minSecret)
	}
	return all, nil
}

// candidateSecrets returns the secrets that a line may represent. The whole line always counts,
// because a secret may contain any character. The line without its variable name, quotes or comment
// also counts, if it is long enough.
func candidateSecrets(line []byte, log *slog.Logger) [][]byte {
	value := []byte(textfile.Value(string(line)))
	if len(value) < minSecret {
		log.Warn("webhook secret is too short without its name, quotes or comment, so the whole line is used: generate a longer secret")
		return [][]byte{line}
	}
	if bytes.ContainsAny(value, " \t") {
		log.Warn("webhook secret contains whitespace: if unintended, put the secret on its own line, or start the comment with ' #'")
	}
	if bytes.Equal(value, line) {
		return [][]byte{line}
	}
	return [][]byte{line, value}
}

// signatures lists the headers that carry a hex HMAC-SHA256 of the body, and their value prefix.
var signatures = [...]struct{ header, prefix string }{
	{"X-Hub-Signature-256", "sha256="},
	{"X-Hub-Signature", "sha256="}, // Bitbucket; GitHub sends sha1= in this header
	{"X-Gitea-Signature", ""},
	{"X-Forgejo-Signature", ""},
	{"X-Gogs-Signature", ""},
}

const (
	gitlabToken       = "X-Gitlab-Token"
	standardSignature = "Webhook-Signature"
	standardID        = "Webhook-Id"
	standardTime      = "Webhook-Timestamp"
)

// isSigned reports whether h carries any signature or token, valid or not.
func isSigned(h http.Header) bool {
	for _, s := range signatures {
		if h.Get(s.header) != "" {
			return true
		}
	}
	return h.Get(gitlabToken) != "" || h.Get(standardSignature) != "" || basicPassword(h) != ""
}

// basicPassword returns the secret that Azure DevOps sends instead of a signature, or "".
func basicPassword(h http.Header) string {
	_, password, _ := (&http.Request{Header: h}).BasicAuth()
	return password
}

// match reports whether any signature or token in h is valid for any of the secrets. It tries every
// secret even after a match, so that timing does not reveal which one matched.
func (s *Secrets) match(ctx context.Context, h http.Header, body []byte) bool {
	found := false
	for _, secret := range s.file.Current(ctx) {
		// For a form, GitHub signs the whole body, but Gitea and Forgejo only the JSON payload.
		if hasSignature(h, sign(secret, body)) || (isForm(h) && hasSignature(h, sign(secret, payloadOf(h, body)))) {
			found = true
		}
		// Comparing HMACs instead of the tokens hides the length of the secret.
		for _, token := range []string{h.Get(gitlabToken), basicPassword(h)} {
			if hmac.Equal(sign(secret, []byte(token)), sign(secret, secret)) && token != "" {
				found = true
			}
		}
		if h.Get(standardSignature) != "" && hasStandardSignature(secret, h, body) {
			found = true
		}
	}
	return found
}

func hasSignature(h http.Header, sum []byte) bool {
	found := false
	for _, sig := range signatures {
		text, ok := strings.CutPrefix(h.Get(sig.header), sig.prefix)
		got, err := hex.DecodeString(text)
		if hmac.Equal(got, sum) && ok && err == nil {
			found = true
		}
	}
	return found
}

// hasStandardSignature reports whether h has a valid Standard Webhooks signature
// (https://www.standardwebhooks.com), which GitLab also uses. The key is the secret or its base64
// decoding. The signed timestamp is not checked, because clocks may be wrong; replays are detected
// by remembering deliveries instead.
func hasStandardSignature(secret []byte, h http.Header, body []byte) bool {
	keys := [][]byte{secret}
	encoded := strings.TrimRight(strings.TrimPrefix(string(secret), "whsec_"), "=")
	if key, err := base64.RawStdEncoding.DecodeString(encoded); err == nil && len(key) >= minSecret {
		keys = append(keys, key)
	}
	found := false
	for _, key := range keys {
		sum := sign(key, []byte(h.Get(standardID)), []byte("."), []byte(h.Get(standardTime)), []byte("."), body)
		for sig := range strings.FieldsSeq(h.Get(standardSignature)) {
			text, ok := strings.CutPrefix(sig, "v1,")
			got, err := base64.StdEncoding.DecodeString(text)
			if hmac.Equal(got, sum) && ok && err == nil {
				found = true
			}
		}
	}
	return found
}

func sign(secret []byte, parts ...[]byte) []byte {
	m := hmac.New(sha256.New, secret)
	for _, part := range parts {
		m.Write(part)
	}
	return m.Sum(nil)
}
