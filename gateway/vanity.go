package gateway

import (
	"context"
	_ "embed" // vanity.html
	"errors"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// ParseVanityHost returns the host name in text, ignoring a URL scheme or a trailing slash.
func ParseVanityHost(text string) (string, error) {
	host := strings.TrimSuffix(text, "/")
	if _, rest, ok := strings.Cut(host, "://"); ok {
		host = rest
	}
	host = strings.ToLower(host)
	if strings.Contains(host, "/") || module.CheckPath(host) != nil {
		return "", errors.New("must be the host name that module paths start with, such as go.example.com")
	}
	return host, nil
}

const (
	maxPrefixes   = 16               // maximum prefixes of an import path to look up
	nestedTimeout = 10 * time.Second // lookup timeout for a path below a cached module; most such paths are packages
)

//go:embed vanity.html
var vanityHTML string

var vanityPage = template.Must(template.New("vanity").Parse(vanityHTML))

type vanityData struct {
	Style        template.CSS
	Path, Module string // an import path, and the module that contains it
	Proxy        string // URL for the go-import meta tag; if empty, the tag is omitted
}

// isVanity reports whether r is a request for an import path on a vanity host.
func (g *Gateway) isVanity(r *http.Request) bool {
	host := g.vanityHost(r)
	readOnly := r.Method == http.MethodGet || r.Method == http.MethodHead
	if host == "" || !readOnly {
		return false
	}
	if isGoGet(r) {
		return true
	}
	name := strings.TrimPrefix(trimSlashes(r.URL.Path), "/")
	return name != "" && !strings.Contains(name, "@") && !isServed(g.router.all, name)
}

func isGoGet(r *http.Request) bool { return r.URL.Query().Get("go-get") == "1" }

// parseVanity returns the import path of a request to a vanity host.
func (g *Gateway) parseVanity(x *exchange, _ string) (resource, bool) {
	host := g.vanityHost(x.r)
	path := strings.TrimSuffix(host+trimSlashes(x.r.URL.Path), "/")
	list, err := target.ForModule(path, target.List)
	switch {
	case err != nil:
		x.reject(http.StatusNotFound, "not found: invalid module path: "+err.Error())
	case g.cfg.Ours != nil && slices.ContainsFunc(x.r.Header["Via"], func(via string) bool { return g.cfg.Ours(viaName(via)) }):
		x.reject(http.StatusBadGateway, "cannot look up the repository of "+path+": "+host+" now points to this cluster, so only cached versions are available")
	default:
		x.setTarget(list)
		x.private = g.isPrivate(list)
		return resource{module: list.Path}, true
	}
	return resource{}, false
}

func (g *Gateway) serveVanity(x *exchange, _ resource) {
	if isGoGet(x.r) {
		g.serveGoImport(x, x.target)
	} else {
		g.servePackagePage(x, x.target)
	}
}

// vanityHost returns the vanity host that r was sent to, possibly through a proxy, or "".
func (g *Gateway) vanityHost(r *http.Request) string {
	for _, host := range []string{r.Host, firstValue(r.Header, "X-Forwarded-Host")} {
		name := strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
		if slices.Contains(g.cfg.VanityHosts, name) {
			return name
		}
	}
	return ""
}

// serveGoImport serves a go-import meta tag that points to this gateway, but only for a module
// path. For a package path, the tag would make the go command request that path's version list,
// which can fail while the repository is down.
func (g *Gateway) serveGoImport(x *exchange, list target.Target) {
	if err := g.findModule(x.fetchContext(), x.sender(), list); err != nil {
		x.fail(err)
		return
	}
	host := g.vanityHost(x.r)
	proxy := "https://" + host
	if g.cfg.PublicURL != nil {
		proxy = g.cfg.PublicURL.String()
	} else if _, port, ok := strings.Cut(x.r.Host, ":"); ok && strings.HasPrefix(strings.ToLower(x.r.Host), host+":") {
		proxy += ":" + port
	}
	g.page.write(x, vanityPage, vanityData{g.page.data.Style, list.Path, list.Path, proxy})
}

// servePackagePage shows a browser which module contains a package.
func (g *Gateway) servePackagePage(x *exchange, list target.Target) {
	found := g.cachedPrefix(x.fetchContext(), x.sender(), list.Path)
	if found == "" {
		x.fail(&cacheapi.Error{Reason: cacheapi.NotCached, Text: "no cached module contains this package"})
		return
	}
	g.page.write(x, vanityPage, vanityData{Style: g.page.data.Style, Path: list.Path, Module: found})
}

// findModule returns nil if the module of the given list target is cached or can be fetched.
func (g *Gateway) findModule(ctx context.Context, client authz.Client, list target.Target) error {
	if g.lookup(ctx, client, list, cacheapi.OnlyIfCached) == nil {
		return nil
	}
	dir, _ := cutLast(list.Path)
	parent := g.cachedPrefix(ctx, client, dir)
	if parent != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, nestedTimeout)
		defer cancel()
	}
	err := g.lookup(ctx, client, list, cacheapi.AllowFill)
	if err != nil && parent != "" && !cacheapi.ReasonOf(err).Absent() {
		return &cacheapi.Error{Reason: cacheapi.NotCached, Text: "this path appears to be a package in module " + parent, Err: err}
	}
	return err
}

// cachedPrefix returns the longest prefix of path that is a cached module and that the client may
// read, or "".
func (g *Gateway) cachedPrefix(ctx context.Context, client authz.Client, path string) string {
	for range maxPrefixes {
		if list, err := target.ForModule(path, target.List); err == nil && g.lookup(ctx, client, list, cacheapi.OnlyIfCached) == nil {
			return path
		}
		var more bool
		if path, more = cutLast(path); !more {
			break
		}
	}
	return ""
}

// lookup loads a version list in the given mode, and fails if the client may not read it.
func (g *Gateway) lookup(ctx context.Context, client authz.Client, list target.Target, mode cacheapi.Mode) error {
	if err := g.authz.Authorize(ctx, &authz.Request{Action: authz.Read, Client: client, Object: list.String()}).Err; err != nil {
		return err
	}
	req := cacheapi.Request{Target: list, Mode: mode, Refresh: g.cfg.Refreshes.Latest(list.Path).Number}
	if mode == cacheapi.OnlyIfCached {
		if g.mutable.get(list.String()) != nil {
			return nil
		}
		req.Scope = cacheapi.AnyFile
	}
	_, _, err := g.flights.do(ctx, req, g.loadShared)
	return err
}

func cutLast(path string) (before string, more bool) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 0)], i > 0
}
