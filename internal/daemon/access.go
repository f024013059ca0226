package daemon

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/ringmod/ringmod/gateway/access"
	"github.com/ringmod/ringmod/internal/oidc"
)

// openAccess reads --auth-file and keeps the keys of its OIDC issuers current.
func (g *gatewayRole) openAccess() (*access.List, error) {
	transport := sync.OnceValues(func() (*http.Transport, error) {
		secure, err := trust(g.log)
		return &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true}, err
	})
	tokens, err := access.OpenWith(g.AuthFile, oidc.Config{
		Dir: g.issuerKeysDir(), Logger: g.log,
		Transport: roundTripFunc(func(req *http.Request) (*http.Response, error) {
			t, err := transport()
			if err != nil {
				return nil, err
			}
			return t.RoundTrip(req)
		}),
	})
	if err != nil {
		return nil, err
	}
	g.tasks = append(g.tasks, func(ctx context.Context) error {
		tokens.Run(ctx)
		return nil
	})
	return tokens, nil
}

// issuerKeysDir returns the directory for the keys of OIDC issuers, or "" if there is none. It is
// never in the temporary directory, where another user could supply keys.
func (g *gatewayRole) issuerKeysDir() string {
	if g.local != nil {
		return filepath.Join(g.DataDir, "oidc")
	}
	if g.CacheDir != "" && g.CacheDir != userCacheDir() {
		return filepath.Join(g.CacheDir, "oidc")
	}
	if dir := serviceCacheDir(); dir != "" {
		return filepath.Join(dir, "oidc")
	}
	if dir, err := os.UserCacheDir(); err == nil {
		return filepath.Join(dir, "ringmod-oidc")
	}
	return ""
}
