package daemon

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/version"
)

func (p *Process) logStartup(ctx context.Context) {
	p.log.InfoContext(ctx, "serving", "addresses", strings.TrimPrefix(p.Listeners.String(), "ready "), "version", version.String())
	if p.Gateway && p.WebUI {
		p.log.InfoContext(ctx, "serving the web UI", "url", p.URL()+"/")
	}
	switch from := "--upstream"; {
	case p.upstream.Offline():
		p.log.InfoContext(ctx, "running offline, only cached modules are served")
	default:
		if p.upstreamFromGo {
			from = "go env GOPROXY"
		}
		p.log.InfoContext(ctx, "fetching modules from upstream", "upstream", strings.Join(p.upstream.Entries(), ","), "from", from)
	}
	if p.Node {
		abs, _ := filepath.Abs(p.DataDir)
		used := p.NodeRole.disk.Usage()
		p.log.InfoContext(ctx, "storing modules on disk", "path", abs, "bytes", used.Limit)
		if capacity := used.Free + used.Taken; used.Free > 0 && p.limit.Bytes > capacity {
			p.log.WarnContext(ctx, "disk limit is larger than the disk: lower --disk-limit, or use a percentage such as 90%", "path", abs, "bytes", capacity)
		}
		if len(p.Sumdbs) > 0 {
			p.log.InfoContext(ctx, "verifying modules", "database", p.specs()[0].Name)
		}
	}
	if p.hasPrivate() {
		p.log.InfoContext(ctx, "private modules are not requested from public upstreams", "modules", p.Private)
	} else {
		p.log.InfoContext(ctx, "no private modules are configured")
	}
	if temp, err := sysfile.NewTemp(); err != nil {
		p.log.WarnContext(ctx, "module pages, imports, publishing and some fetches will fail", "err", err)
	} else {
		_ = temp.Close()
	}
	if p.joinsItself() && p.ClusterKeyFile == "" { // with a key, all members get the same --join
		p.log.WarnContext(ctx, "--join names only this process: add the --gossip-addr of another member", "gossip", p.Join[0])
	}
	if p.isGatewayWithoutSeeds() {
		p.log.WarnContext(ctx, "no nodes are configured, so nothing is cached: set --view-from or --join")
	}
	if p.Gateway {
		p.log.InfoContext(ctx, "serving the GOPROXY protocol", "url", p.URL())
	}
}

func (o *Options) isGatewayWithoutSeeds() bool {
	return !o.Node && len(o.Join) == 0 && len(o.ViewFrom) == 0
}

// joinsItself reports whether --join lists only this process's own gossip address.
func (b *base) joinsItself() bool {
	if len(b.Join) == 0 {
		return false
	}
	own := b.Listeners.Gossip.Addr()
	return !slices.ContainsFunc(b.Join, func(seed string) bool {
		addr, err := netip.ParseAddrPort(strings.Replace(seed, "localhost:", "127.0.0.1:", 1))
		return err != nil || addr.Port() != own.Port() || addr.Addr() != own.Addr() && addr.Addr() != b.advertise()
	})
}

func (o *Options) hasPrivate() bool { return o.Private != "" && o.Private != "none" }

// GoEnv returns the arguments of 'go env -w' that make the local go command use the gateway.
func (b *base) GoEnv() []string {
	env := []string{"GOPROXY=" + b.URL()}
	if b.hasPrivate() && !b.privateFromGo {
		env = append(env, "GONOSUMDB="+b.Private)
	}
	return env
}

// URL returns --public-url, or else a URL for the listen address, with loopback in place of a
// wildcard. With TLS, a host that the certificate does not cover is replaced by one that it does.
func (b *base) URL() string { return b.urlAt(func() string { return "127.0.0.1" }) }

func (b *base) urlAt(wildcardHost func() string) string {
	if b.public != nil {
		return b.public.String()
	}
	host, port, _ := net.SplitHostPort(b.Listeners.HTTP.Addr().String())
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		host = wildcardHost()
	}
	scheme, defaultPort := "http", ":80"
	if b.https != nil {
		scheme, defaultPort, host = "https", ":443", b.https.Name(host)
	}
	return scheme + "://" + strings.TrimSuffix(net.JoinHostPort(host, port), defaultPort)
}

// Host returns this machine's host name, for clients on other machines. It returns "" if the
// gateway listens on a loopback address or --public-url is set.
func (b *base) Host() string {
	if host, _, _ := net.SplitHostPort(b.Listeners.HTTP.Addr().String()); b.public != nil || IsLoopback(net.JoinHostPort(host, "0")) {
		return ""
	}
	name, _ := os.Hostname()
	return name
}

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
	hasTokens := o.RequireTokens || (o.AuthFile != "" && !o.grantsOnlyAnonymous)
	if hasTokens && o.https == nil && (o.public == nil || o.public.Scheme != "https") {
		log.WarnContext(ctx, "the go command sends tokens only over HTTPS: set --tls-cert and --tls-key, or --public-url if a proxy terminates TLS")
	}
	if files := maxFiles(); files > 0 && files < lowFileLimit {
		log.WarnContext(ctx, "open file limit is low and restricts concurrency: raise ulimit -n (LimitNOFILE)",
			"files", files, "clients", o.clients, "fills", o.fills())
	}
	if o.zipMemoryCapped {
		log.WarnContext(ctx, "--zip-memory is reduced to half of the memory of this container or machine", "bytes", o.zipMemory)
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
