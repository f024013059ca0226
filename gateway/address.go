package gateway

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/target"
)

// pathOf returns the request's path without the prefix of the public URL, and without the extra
// leading or trailing slashes that joining URLs can produce.
func (g *Gateway) pathOf(r *http.Request) string {
	p := trimSlashes(r.URL.Path)
	if g.cfg.PublicURL == nil || g.cfg.PublicURL.Path == "" {
		return p
	}
	if rest, ok := strings.CutPrefix(p, g.cfg.PublicURL.Path); ok && (rest == "" || rest[0] == '/') {
		return trimSlashes("/" + rest)
	}
	return p // the ingress stripped the prefix, or a probe bypassed the ingress
}

// trimSlashes removes trailing slashes and collapses leading ones. It must not allocate.
func trimSlashes(p string) string {
	for len(p) > 1 && p[len(p)-1] == '/' {
		p = p[:len(p)-1]
	}
	for strings.HasPrefix(p, "//") {
		p = p[1:]
	}
	return p
}

func (g *Gateway) rejectMalformed(x *exchange, name string, err error) {
	if prefix := g.unknownPrefix(name); prefix != "" {
		x.rejectUnknownPrefix(prefix)
		return
	}
	x.fail(err)
}

func (x *exchange) rejectUnknownPrefix(prefix string) {
	x.reject(http.StatusBadRequest, "unknown path prefix /"+prefix+": if clients reach this proxy at https://"+hostOf(x.r)+"/"+prefix+
		", set --public-url to that URL, or configure the reverse proxy to strip /"+prefix)
}

const maxPrefixElements = 8

// unknownPrefix guesses which prefix a reverse proxy failed to strip from name, a path that is not
// a valid target. The result may be all of name, or "" if there is no likely prefix. It assumes
// that a prefix, unlike a module host, has no dots.
func (g *Gateway) unknownPrefix(name string) string {
	rest := name
	for range maxPrefixElements {
		element, after, more := strings.Cut(rest, "/")
		if element == "" || strings.Trim(element, prefixCharacters) != "" || element == "cached-only" || element == "sumdb" {
			return ""
		}
		if !more {
			return name
		}
		rest = after
		if isServed(g.router.all, rest) {
			return strings.TrimSuffix(name, "/"+rest)
		}
	}
	return ""
}

const prefixCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_~"

// isServed reports whether name, a path without its leading slash, is a target or matches a route.
// The home page and /index do not count, because they are also plausible import paths.
func isServed(routes []route, name string) bool {
	path := "/" + name
	if path != "/" && path != athensIndexPath && slices.ContainsFunc(routes, func(rt route) bool { return rt.matchesPath(path) }) {
		return true
	}
	_, err := target.Parse(strings.TrimPrefix(name, "cached-only/"))
	return err == nil
}

// addressOf returns the gateway's address: the public URL if set, or else r's scheme and host.
func addressOf(public *url.URL, r *http.Request) setup.Address {
	switch {
	case public != nil:
		return setup.Address{Scheme: public.Scheme, Host: public.Host, Path: public.Path}
	case r.TLS != nil:
		return setup.Address{Scheme: "https", Host: hostOf(r)}
	default:
		return setup.Address{Scheme: "http", Host: hostOf(r)}
	}
}

// displayAddress is like addressOf, but applies X-Forwarded headers if there is no public URL. Any
// client can send those, so use it only for text and links that are shown to the same client.
func displayAddress(public *url.URL, r *http.Request) setup.Address {
	a, h := addressOf(public, r), r.Header
	if public != nil {
		return a
	}
	if scheme := firstValue(h, "X-Forwarded-Proto"); scheme == "http" || scheme == "https" {
		a.Scheme = scheme
	}
	if host := firstValue(h, "X-Forwarded-Host"); gatewayconfig.IsPlainHost(host) {
		a.Host = host
	}
	if prefix := strings.Trim(firstValue(h, "X-Forwarded-Prefix"), "/"); prefix != "" && strings.Trim(prefix, prefixCharacters+"/.") == "" {
		a.Path = "/" + prefix
	}
	return a
}

func firstValue(h http.Header, name string) string {
	first, _, _ := strings.Cut(h.Get(name), ",")
	return strings.TrimSpace(first)
}

// hostOf returns r.Host, or the placeholder "HOST" if it is missing or unsafe to display.
func hostOf(r *http.Request) string {
	if !gatewayconfig.IsPlainHost(r.Host) {
		return "HOST"
	}
	return r.Host
}
