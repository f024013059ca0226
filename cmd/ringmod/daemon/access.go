package daemon

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/gateway/forwarded"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
)

// openAccess returns the tokens of --auth-file, or else the cluster's. It adds a task that keeps the keys
// of the file's OIDC issuers current.
func (b *base) openAccess(nodes *nodeClient) (*access.List, error) {
	tokens, err := access.New(access.Config{
		File:         b.AuthFile,
		OnFileChange: b.reportEdits("token-edits", nodes).Tokens,
		Settings:     b.settings,
		Private:      b.knownPrivate,
		OIDC:         oidc.Config{Dir: b.issuerKeysDir(), Transport: b.occasionalTransport(), Logger: b.log},
	})
	if err != nil {
		return nil, settings.Usagef("--auth-file: %w", err)
	}
	b.GrantsOnlyAnonymous = b.AuthFile != "" && !tokens.HasTokens(context.Background())
	b.run("tokens", func(ctx context.Context) error {
		tokens.Run(ctx)
		return nil
	})
	return tokens, nil
}

// localClients returns the value of gateway.Config.IsLocal.
func (b *base) localClients() func(*http.Request) bool {
	switch {
	case !b.HasLocalClients():
		return nil
	case b.machine.IsLocal != nil:
		return b.machine.IsLocal
	}
	return forwarded.IsLocal
}

// awaitPrivate is like knownPrivate, but returns an error for clients.
func (b *base) awaitPrivate(ctx context.Context) error {
	if _, err := b.knownPrivate(ctx); err != nil {
		return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: errPrivateUnknown.Error(), Err: err}
	}
	return nil
}

var errPrivateUnknown = errors.New("the gateway does not know the cluster's private patterns yet")

// knownPrivate returns the private patterns, or an error if the nodes may have others.
func (b *base) knownPrivate(ctx context.Context) (string, error) {
	if err := b.private.Wait(ctx); err != nil {
		return "", err
	}
	notReceived := b.state != nil && b.state.Known() != nil
	lost := b.patterns != nil && b.private.Own() == "" && b.patterns.HasLostPatterns()
	if notReceived || lost {
		return "", errPrivateUnknown
	}
	return string(b.private.Patterns()), nil
}

// issuerKeysDir returns the directory for the keys of OIDC issuers, or "" if there is none. It does
// not fall back to the temporary directory, where another user could supply keys.
func (b *base) issuerKeysDir() string {
	if b.Node {
		return filepath.Join(b.DataDir, "oidc")
	}
	if b.CacheDir != "" && b.CacheDir != config.UserCacheDir() {
		return filepath.Join(b.CacheDir, "oidc")
	}
	if dir := config.ServiceCacheDir(); dir != "" {
		return filepath.Join(dir, "oidc")
	}
	if dir, err := os.UserCacheDir(); err == nil {
		return filepath.Join(dir, "ringmod-oidc")
	}
	return ""
}
