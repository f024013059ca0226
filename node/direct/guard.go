package direct

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/source/redial"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// DNS may not respond at all, as is common behind a forward proxy. A lookup that the request does not need
// then takes optionalLookupTimeout, once in each optionalLookupPause.
const (
	optionalLookupTimeout = time.Second
	optionalLookupPause   = time.Minute
)

// guard keeps the requests for public names from reaching internal addresses.
type guard struct {
	enabled  bool
	lookup   func(ctx context.Context, host string) ([]string, error)
	proxy    func(*url.URL) (*url.URL, error)
	timedOut lru.Cache[string, time.Time] // by host: when its last optional lookup did
}

func newGuard(cfg Config) *guard {
	return &guard{enabled: !cfg.AllowInternal, lookup: cfg.LookupHost, proxy: proxyFromEnv(cfg.Env), timedOut: lru.New[string, time.Time](maxRemembered)}
}

func (g *guard) isProxied(u *url.URL) bool {
	proxy, _ := g.proxy(u) // the request reports an invalid proxy
	return proxy != nil
}

var (
	hostName = regexp.MustCompile(`^[a-z0-9_.-]+$`)
	// numericName matches what curl and proxies may read as an IPv4 address, such as 127.1 and 0x7f000001.
	numericName = regexp.MustCompile(`(^|\.)(\d+|0x[0-9a-f]*)$`)
)

// addressUse is the purpose of a lookup.
type addressUse uint8

const (
	toConnect   addressUse = iota // the connection uses the result
	behindProxy                   // a forward proxy resolves the name again, and may use any address
	inAdvance                     // the connection will be checked too
)

// resolve returns the addresses of host that a request may use. The result is empty without an error if the guard is
// disabled, or if a lookup fails whose result is not used to connect.
func (g *guard) resolve(ctx context.Context, host string, use addressUse) ([]netip.Addr, error) {
	if !g.enabled {
		return nil, nil
	}
	all, err := g.addressesOf(ctx, host, use)
	if err != nil {
		return nil, err
	}
	public := slices.DeleteFunc(slices.Clone(all), isInternal)
	mustUseInternal := len(all) > 0 && len(public) == 0
	proxyMayUseInternal := use == behindProxy && len(public) < len(all)
	if mustUseInternal || proxyMayUseInternal {
		return nil, errInternalAddress
	}
	return public, nil
}

func (g *guard) addressesOf(ctx context.Context, host string, use addressUse) (all []netip.Addr, err error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	var found []string
	switch name := strings.ToLower(strings.TrimSuffix(host, ".")); {
	case !hostName.MatchString(name), numericName.MatchString(name):
		return nil, errAmbiguousURL
	case strings.HasSuffix("."+name, ".localhost"): // curl does not look these up
		return nil, errInternalAddress
	case use != toConnect:
		found = g.tryLookup(ctx, host)
	default:
		found, err = g.lookup(ctx, host)
	}
	for _, addr := range found {
		if ip, err := netip.ParseAddr(addr); err == nil {
			all = append(all, ip)
		}
	}
	return all, err
}

// tryLookup returns the addresses of host, or none if this node cannot resolve it.
func (g *guard) tryLookup(ctx context.Context, host string) []string {
	if last, ok := g.timedOut.Get(host); ok && time.Since(last) < optionalLookupPause {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, optionalLookupTimeout)
	defer cancel()
	found, err := g.lookup(limited, host)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		g.timedOut.Add(host, time.Now())
	}
	return found
}

// dial connects without a forward proxy. It checks the address that it uses, so a second DNS response changes nothing.
func (g *guard) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return redial.CheckedDialer(redial.MinTimeout, func(ip netip.Addr) error {
		if g.enabled && isInternal(ip) {
			return errInternalAddress
		}
		return nil
	})(ctx, network, addr)
}

// protect returns a transport like t that checks the address of each request.
func (g *guard) protect(t redial.Transport) transport {
	unproxied := t.Clone()
	unproxied.Proxy, unproxied.DialContext = nil, g.dial
	return &guardedTransport{guard: g, proxied: t, unproxied: redial.Transport{Transport: unproxied}}
}

type guardedTransport struct {
	guard              *guard
	proxied, unproxied redial.Transport
}

func (t *guardedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if !t.guard.isProxied(req.URL) {
		return t.unproxied.RoundTrip(req)
	}
	if _, err := t.guard.resolve(req.Context(), req.URL.Hostname(), behindProxy); err != nil {
		return nil, err
	}
	return t.proxied.RoundTrip(req)
}

func (t *guardedTransport) CloseIdleConnections() {
	t.proxied.CloseIdleConnections()
	t.unproxied.CloseIdleConnections()
}

var (
	// internalRanges are the internal addresses that package netip takes for public ones.
	internalRanges = []netip.Prefix{
		netip.MustParsePrefix("0.0.0.0/8"),
		netip.MustParsePrefix("100.64.0.0/10"), // carrier-grade NAT (RFC 6598), which some companies use internally
		netip.MustParsePrefix("fec0::/10"),     // site-local
	}
	nat64 = netip.MustParsePrefix("64:ff9b::/96")
)

func isInternal(ip netip.Addr) bool {
	if ip = ip.WithZone("").Unmap(); nat64.Contains(ip) {
		ip = netip.AddrFrom4([4]byte(ip.AsSlice()[12:]))
	}
	return !ip.IsGlobalUnicast() || ip.IsPrivate() || slices.ContainsFunc(internalRanges, func(p netip.Prefix) bool { return p.Contains(ip) })
}
