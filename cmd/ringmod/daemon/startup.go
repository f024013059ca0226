package daemon

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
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
		if p.UpstreamFromGo {
			from = "go env GOPROXY"
		}
		p.log.InfoContext(ctx, "fetching modules from upstream", "upstream", strings.Join(p.upstream.Entries(), ","), "from", from)
	}
	if p.Node {
		abs, _ := filepath.Abs(p.DataDir)
		used := p.NodeRole.disk.Usage()
		p.log.InfoContext(ctx, "storing modules on disk", "path", abs, "bytes", used.Limit)
		if capacity := used.Free + used.Taken; used.Free > 0 && p.Limit.Bytes > capacity {
			p.log.WarnContext(ctx, "disk limit is larger than the disk: lower --disk-limit, or use a percentage such as 90%", "path", abs, "bytes", capacity)
		}
		if len(p.Sumdbs) > 0 {
			p.log.InfoContext(ctx, "verifying modules", "database", p.SumdbSpecs()[0].Name)
		}
	}
	if p.HasPrivate() {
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
	if p.IsGatewayWithoutSeeds() {
		p.log.WarnContext(ctx, "no nodes are configured, so nothing is cached: set --view-from or --join")
	}
	if p.Gateway {
		p.log.InfoContext(ctx, "serving the GOPROXY protocol", "url", p.URL())
	}
}

// joinsItself reports whether --join lists only this process's own gossip address.
func (b *base) joinsItself() bool {
	if len(b.Join) == 0 {
		return false
	}
	own := b.Listeners.Gossip.Addr()
	return !slices.ContainsFunc(b.Join, func(seed string) bool {
		addr, err := netip.ParseAddrPort(strings.Replace(seed, "localhost:", "127.0.0.1:", 1))
		return err != nil || addr.Port() != own.Port() || addr.Addr() != own.Addr() && addr.Addr() != b.AdvertiseIP()
	})
}

// GoEnv returns the arguments of 'go env -w' that make the local go command use the gateway.
func (b *base) GoEnv() []string {
	env := []string{"GOPROXY=" + b.URL()}
	if b.HasPrivate() && !b.PrivateFromGo {
		env = append(env, "GONOSUMDB="+b.Private)
	}
	return env
}

// URL returns --public-url, or else a URL for the listen address, with loopback in place of a
// wildcard. With TLS, a host that the certificate does not cover is replaced by one that it does.
func (b *base) URL() string { return b.urlAt(func() string { return "127.0.0.1" }) }

func (b *base) urlAt(wildcardHost func() string) string {
	if b.Public != nil {
		return b.Public.String()
	}
	host, port, _ := net.SplitHostPort(b.Listeners.HTTP.Addr().String())
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		host = wildcardHost()
	}
	scheme, defaultPort := "http", ":80"
	if b.HTTPS != nil {
		scheme, defaultPort, host = "https", ":443", b.HTTPS.Name(host)
	}
	return scheme + "://" + strings.TrimSuffix(net.JoinHostPort(host, port), defaultPort)
}

// Host returns this machine's host name, for clients on other machines. It returns "" if the
// gateway listens on a loopback address or --public-url is set.
func (b *base) Host() string {
	if host, _, _ := net.SplitHostPort(b.Listeners.HTTP.Addr().String()); b.Public != nil || config.IsLoopback(net.JoinHostPort(host, "0")) {
		return ""
	}
	name, _ := os.Hostname()
	return name
}
