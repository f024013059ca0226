package settingsadmin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// MaxTokens limits the token file, so that a revision fits in one message. It holds about 20,000 tokens.
	MaxTokens = 2 << 20
	maxURLs   = 32
	maxText   = 1000 // bytes of a URL or the reason
)

// Normalize validates req, and replaces its tokens with their hashes. Errors name the flags of 'ringmod settings apply'.
func Normalize(req *ringmodv1.ApplySettingsRequest) error {
	if req.GetConfirmRestored() && (req.Tokens != nil || req.Rules != nil || req.Urls != nil || req.IfRevision != nil) {
		return errors.New("'confirm' keeps the restored settings: use --auth-file, --rules, --gateways and --if-revision with 'apply'")
	}
	if req.GetTokens() != "" {
		normalized, err := access.Redacted(req.GetTokens()).Normalize()
		hashed := string(normalized)
		switch {
		case err != nil:
			return fmt.Errorf("--auth-file: %w", err)
		case len(hashed) > MaxTokens:
			return fmt.Errorf("--auth-file: with hashed tokens, it is larger than %s: remove tokens, or use OIDC", textfmt.Size(MaxTokens))
		case strings.Contains("\n"+strings.ToLower(hashed), "\nblock sha256:"):
			return errors.New("--auth-file: a block line with module patterns would grant access: remove the patterns, or rename the token")
		}
		req.Tokens = &hashed
	}
	if req.GetRules() != "" {
		if _, err := policy.Parse([]byte(req.GetRules())); err != nil {
			return fmt.Errorf("--rules: %w", err)
		}
	}
	if len(req.GetReason()) > maxText {
		return fmt.Errorf("--reason is longer than %d bytes", maxText)
	}
	urls := splitURLs(req.GetUrls())
	if len(urls) > maxURLs {
		return fmt.Errorf("--gateways has more than %d URLs: name the load balancers", maxURLs)
	}
	for i, text := range urls {
		u, err := gatewayconfig.ParsePublicURL(text)
		if err != nil || u == nil || len(text) > maxText || !oidc.IsSecure(u) { // do not quote it, as it may have a password
			return fmt.Errorf("--gateways: URL %d must start with https:// and have no credentials or query, like https://go.example.com", i+1)
		}
	}
	return nil
}

// privateWarnings returns a warning if a normalized token file, which may be empty, lets anonymous clients read
// modules that match the comma-separated patterns in private.
func privateWarnings(tokens, private string) []string {
	warnings, _ := access.Vet([]byte(tokens), private) // a stored revision may have placeholders
	return warnings
}

func splitURLs(list string) (urls []string) {
	for _, text := range strings.FieldsFunc(list, func(c rune) bool { return strings.ContainsRune(",;|", c) || unicode.IsSpace(c) }) {
		if text = strings.TrimRight(text, "/"); !slices.Contains(urls, text) {
			urls = append(urls, text)
		}
	}
	return urls
}
