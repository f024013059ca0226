package config

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
)

// IsGatewayWithoutSeeds reports whether the process is a gateway that knows of no node.
func (o *Options) IsGatewayWithoutSeeds() bool {
	return !o.Node && len(o.Join) == 0 && len(o.ViewFrom) == 0
}

// HasPrivate reports whether the process has private patterns of its own.
func (o *Options) HasPrivate() bool { return o.Private != "" && o.Private != "none" }

// LogNotices logs disabled safeguards and settings that may not work as intended.
func (o *Options) LogNotices(ctx context.Context, log *slog.Logger) {
	if o.Node && len(o.Sumdbs) == 0 {
		log.WarnContext(ctx, "checksum database is off, modules are not verified")
	}
	if o.RequireTokens || o.RequireRules {
		log.InfoContext(ctx, "no module is served until the shared settings have the files that are set to 'cluster': see 'ringmod settings apply'")
	}
	if !o.Node && o.CacheDir == "" {
		log.InfoContext(ctx, "no cache directory, so the gateway needs a node after each start: see --cache-dir")
	}
	hasTokens := o.RequireTokens || (o.AuthFile != "" && !o.GrantsOnlyAnonymous)
	if hasTokens && o.HTTPS == nil && (o.Public == nil || o.Public.Scheme != "https") {
		log.WarnContext(ctx, "the go command sends tokens only over HTTPS: set --tls-cert and --tls-key, or --public-url if a proxy terminates TLS")
	}
	if files := maxFiles(); files > 0 && files < lowFileLimit {
		log.WarnContext(ctx, "open file limit is low and restricts concurrency: raise ulimit -n (LimitNOFILE)",
			"files", files, "clients", o.MaxClients, "fills", o.MaxFills())
	}
	if o.zipMemoryCapped {
		log.WarnContext(ctx, "--zip-memory is reduced to half of the memory of this container or machine", "bytes", o.ZipBytes)
	}
	if hasShellSyntax(o.DataDir) {
		abs, _ := filepath.Abs(o.DataDir)
		log.WarnContext(ctx, "data directory name contains unexpanded shell syntax: move the directory and use its full path", "path", abs)
	}
}

// hasShellSyntax reports whether path has quotes or spaces around it, or starts with ~ or $.
func hasShellSyntax(path string) bool {
	return path != settings.Clean(path) || strings.HasPrefix(path, "~") || strings.HasPrefix(path, "$")
}
