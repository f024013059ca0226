package gateway

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/gateway/reply"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	hookPath         = "/-/hooks/push"
	indexPath        = "/-/index"
	privateIndexPath = "/-/index/private" // implies include=private, for clients that append their own query string
	athensIndexPath  = "/index"
	apiPrefix        = "/-/api/v1/"
	vulnDBPath       = "/-/vulndb"
)

// routeTable returns every route of the client port. The first match wins. No module path starts
// with "-", so new routes belong under "/-/". 'make docs' copies them to docs/reference/http-api.md.
func routeTable() []route {
	return []route{
		{
			path: hookPath, method: http.MethodPost, kind: kindHook, check: checkSignature,
			doc: "Push webhook. `?module=PATH` refreshes additional modules.",
		},
		{
			path: publish.Prefix, method: http.MethodPut, kind: kindPublish, check: checkPublish, allModules: true,
			rest: "MODULE/@v/VERSION.zip", doc: "Publishes the zip in the request body. `?reason=` is recorded with the change.",
		},
		{
			path: apiPrefix, method: http.MethodPost, kind: kindAPI, check: checkEnumerate, allModules: true, // the handler also accepts GET
			doc: "[Inventory API](#inventory-api).",
		},
		{
			path: vulnDBPath, kind: kindVulnDB, check: checkValid,
			doc: "Vulnerability database, as the URL for `govulncheck -db`.",
		},
		{
			path: vulnDBPath + "/", kind: kindVulnDB, check: checkValid,
			doc: "Files of the vulnerability database. They need a token if it has records of private modules and the token file allows no anonymous access.",
		},
		{
			path: oidc.ClientPath, kind: kindPage, check: checkValid, serve: (*Gateway).serveSignInClient,
			doc: "The sign-in provider and client as JSON, with `gateways`, `reader` and `private` as in `/-/setup`.",
		},
		{
			path: oidc.SetupPath, kind: kindPage, check: checkValid, serve: (*Gateway).serveSetup,
			doc: "JSON for `ringmod login`: the cluster's `gateways`, whether it has `tokens` and admits `anonymous` clients, and the token's `reader` name and visible `private` patterns.",
		},
		{
			path: oidc.TokenPath, method: http.MethodPost, kind: kindAPI, check: checkIDToken, serve: (*Gateway).serveSignInToken,
			doc: "[Exchanges](#token-exchange) an ID token for a sign-in token.",
		},
		{
			path: signInPrefix, kind: kindUI, check: checkOptional, withoutUI: (*Gateway).serveUIDisabled,
			doc: "`start` and `callback` sign a person in to the web UI. `?next=PATH` is the page to return to.",
		},
		{
			path: "/-/sign-out", method: http.MethodPost, kind: kindUI, check: checkOptional, withoutUI: (*Gateway).serveUIDisabled,
			doc: "Deletes the web UI's sign-in cookies.",
		},
		{
			path: "/-/static/", kind: kindUI, check: checkPublic, withoutUI: (*Gateway).serveUIDisabled,
			doc: "Assets of the web UI.",
		},
		{
			path: "/-/m/", kind: kindUI, check: checkOptional, allModules: true, withoutUI: (*Gateway).serveUIDisabled,
			rest: "MODULE[@VERSION][/PATH]", doc: "Module, package and source pages.",
		},
		{
			path: "/-/search", kind: kindUI, check: checkOptional, allModules: true, withoutUI: (*Gateway).serveUIDisabled,
			doc: "Search page. Parameters: `q`, `private=1`, `page`.",
		},
		{
			path: "/-/cluster", kind: kindUI, check: checkOptional, live: true, withoutUI: (*Gateway).serveUIDisabled,
			doc: "Cluster page.",
		},
		{
			path: "/-/security", kind: kindUI, check: checkOptional, allModules: true, live: true, withoutUI: (*Gateway).serveUIDisabled,
			doc: "Security page.",
		},
		{
			path: "/-/changes", kind: kindUI, check: checkOptional, allModules: true, withoutUI: (*Gateway).serveUIDisabled,
			doc: "List of changes, filtered by `subject`, `kind`, `by` and `since`. Returns 403 except to an admin who can read all modules.",
		},
		{
			path: agePrefix + "DURATION", kind: kindPage, check: checkPublic, match: (*Gateway).isAgeRoot, serve: (*Gateway).serveAgeRoot,
			doc: "Explains the minimum age prefix.",
		},
		{
			path: agePrefix, check: checkRead, parse: (*Gateway).parseObject, serve: (*Gateway).serveProxy,
			rest: "DURATION/…", doc: "Any [download](#downloads), with a minimum age such as `7d` or `36h` for lists, `@latest` and branches.",
		},
		{
			path: "/PACKAGE?go-get=1", kind: kindPage, check: checkRead, enabled: hasVanityHosts, match: (*Gateway).isVanity, parse: (*Gateway).parseVanity, serve: (*Gateway).serveVanity,
			doc: "On a vanity host, the `go-import` tag. Without the query, a package page.",
		},
		{
			path: "/", kind: kindUI, check: checkOptional, live: true, withoutUI: (*Gateway).servePage,
			doc: "Home page. Returns 200 even if nodes are down. `?sign-in=PATH` returns 401 until a valid token is sent, then redirects to that page.",
		},
		{
			path: "/favicon.ico", kind: kindUI, check: checkPublic, withoutUI: (*Gateway).serveUIDisabled,
			doc: "Icon of the web UI.",
		},
		{
			path: "/robots.txt", kind: kindPage, check: checkPublic, serve: (*Gateway).serveRobots,
			doc: "Disallows all crawlers.",
		},
		{
			path: "/healthz", kind: kindHealth, check: checkPublic, serve: (*Gateway).serveHealth,
			doc: "Liveness.",
		},
		{
			path: "/readyz", kind: kindHealth, check: checkPublic, serve: (*Gateway).serveReady,
			doc: "Readiness.",
		},
		{
			path: "/-/available", kind: kindHealth, check: checkPublic, serve: (*Gateway).serveAvailable,
			doc: "Health check for load balancers.",
		},
		{
			path: indexPath, kind: kindIndex, check: checkEnumerate, allModules: true, enabled: hasIndex, parse: (*Gateway).parseIndex, serve: (*Gateway).serveIndex,
			doc: "[Module index](#module-index).",
		},
		{
			path: privateIndexPath, kind: kindIndex, check: checkEnumerate, allModules: true, enabled: hasIndex, parse: (*Gateway).parseIndex, serve: (*Gateway).serveIndex,
			doc: "`/-/index` with `include=private`, for clients that append their own query string.",
		},
		{
			path: athensIndexPath, kind: kindIndex, check: checkEnumerate, allModules: true, enabled: hasIndex, parse: (*Gateway).parseIndex, serve: (*Gateway).serveIndex,
			doc: "`/-/index` under the path that Athens uses.",
		},
		{
			path: "/-/", kind: kindUI, check: checkOptional, match: (*Gateway).isUnknownRoute, withoutUI: (*Gateway).serveUnknownRoute,
			doc: "Any other path returns 404, or 400 if it ends in a GOPROXY request.",
		},
		{
			path: "/MODULE/@v/", check: checkRead, fallback: true, parse: (*Gateway).parseObject, serve: (*Gateway).serveProxy,
			doc: "[Downloads](#downloads), including `/MODULE/@latest`, `/sumdb/…` and `/cached-only/…`.",
		},
	}
}

func hasIndex(cfg *Config) bool       { return cfg.Index != nil }
func hasVanityHosts(cfg *Config) bool { return len(cfg.VanityHosts) > 0 }

// check is the authorization that a route requires. The zero value is invalid.
type check uint8

const (
	// checkPublic requires nothing. The response must not name modules.
	checkPublic check = iota + 1
	// checkOptional admits anyone, even with an unknown token, but not with one that cannot be
	// verified at the moment. The handler hides the modules that the client may not read.
	checkOptional
	// checkValid is like checkOptional, but rejects an unknown token, for clients that would not
	// notice what is hidden.
	checkValid
	// checkRead requires read access to the resource that the route's parse function returns.
	checkRead
	// checkEnumerate requires read access to at least one module. The handler hides the others.
	checkEnumerate
	// checkPublish requires a publish= grant. The handler calls Authorize itself, because it has
	// to drain a rejected upload.
	checkPublish
	// checkSignature requires a webhook signature. The handler verifies it as it reads the body.
	checkSignature
	// checkIDToken requires an ID token in the body, which the handler verifies.
	checkIDToken
)

// route is a row of the route table.
type route struct {
	// path is matched exactly, or as a prefix if it ends in a slash and is not "/". If the match or
	// fallback field is set, path is only a description.
	path string
	// method is empty for a GET and HEAD route, and the router then rejects other methods. If it is
	// set, the handler must reject wrong methods and limit the request body itself.
	method string
	// kind labels the request in metrics. Zero means the kind of the requested object.
	kind  uint8
	check check
	// doc describes the route in the HTTP API reference, in Markdown.
	doc string
	// rest, if set, is the pattern that the reference shows after a prefix.
	rest string

	// enabled, if set, reports whether a gateway has the route.
	enabled func(*Config) bool
	// match, if set, decides which requests the route serves, and path is not compared.
	match func(*Gateway, *http.Request) bool
	// fallback makes the route match every request that no earlier route has matched.
	fallback bool
	// parse, if set, validates the request before authorization, and responds if it is invalid.
	parse func(g *Gateway, x *exchange, path string) (resource, bool)
	// serve writes the response after the check has passed. If it is nil, Config.Handlers[path]
	// serves the route. Without a handler, the route uses withoutUI or is disabled.
	serve func(*Gateway, *exchange, resource)
	// withoutUI serves a kindUI route if the web UI is disabled. Metrics then use kindPage.
	withoutUI func(*Gateway, *exchange, resource)
	// allModules is set for a route that lists or accepts any module, and so cannot omit the private ones
	// while the settings are unconfirmed.
	allModules bool
	// live is set for a page that refreshes itself by polling.
	live bool
}

// resource is the subject of a request, as returned by a route's parse function.
type resource struct {
	object string // a GOPROXY path without its leading slash
	module string // a module path, if the request is not for one object
	mode   cacheapi.Mode
	minAge time.Duration // from the /-/age/DURATION prefix; zero without one
	index  *ringmodv1.ModuleIndexRequest
}

func (rt *route) isPrefix() bool { return rt.path != "/" && strings.HasSuffix(rt.path, "/") }

// matchesPath reports whether rt.path matches path. It is false if rt.match or rt.fallback is set.
func (rt *route) matchesPath(path string) bool {
	if rt.match != nil || rt.fallback {
		return false
	}
	return path == rt.path || (rt.isPrefix() && strings.HasPrefix(path, rt.path))
}

// validate rejects a route that has no check, or has checkRead but no parse function.
func (rt *route) validate() error {
	switch {
	case rt.check == 0:
		return fmt.Errorf("route %s declares no check", rt.path)
	case rt.check == checkRead && rt.parse == nil:
		return fmt.Errorf("route %s needs a parse function to identify the module", rt.path)
	}
	return nil
}

// router holds the routes that are enabled in one gateway.
type router struct {
	all []route
	// long lists the routes that can match a path outside "/-/" that is longer than maxShort, so
	// that module requests need not be compared with every row.
	long     []route
	maxShort int // length of the longest exact path outside "/-/"
}

func newRouter(table []route, cfg *Config) (router, error) {
	handlers := map[string]http.Handler{hookPath: cmp.Or[http.Handler](cfg.Hooks, http.HandlerFunc(hooksDisabled)), publish.Prefix: cfg.Publish}
	for path, h := range cfg.Handlers {
		if h != nil {
			handlers[path] = h
		}
	}
	var r router
	for _, rt := range table {
		if err := rt.validate(); err != nil {
			return router{}, err
		}
		if rt.serve == nil {
			switch h := handlers[rt.path]; {
			case rt.kind != kindUI:
				rt.serve = mount(h, rt.check)
			case h != nil:
				rt.serve = mountUI(h, rt)
			default:
				rt.serve, rt.kind = rt.withoutUI, kindPage
			}
			delete(handlers, rt.path)
		}
		if rt.serve == nil || (rt.enabled != nil && !rt.enabled(cfg)) {
			continue
		}
		r.all = append(r.all, rt)
		switch {
		case strings.HasPrefix(rt.path, "/-/"):
		case rt.match != nil || rt.fallback || rt.isPrefix():
			r.long = append(r.long, rt)
		default:
			r.maxShort = max(r.maxShort, len(rt.path))
		}
	}
	if len(handlers) > 0 {
		return router{}, fmt.Errorf("no route accepts a handler at %s", strings.Join(slices.Sorted(maps.Keys(handlers)), ", "))
	}
	return r, nil
}

// mount turns h into a route's serve function, or returns nil if h is nil. If the handler has to hide
// modules, it gets the client's permissions in the request context; see withViewer.
func mount(h http.Handler, c check) func(*Gateway, *exchange, resource) {
	if h == nil {
		return nil
	}
	if c != checkEnumerate && c != checkOptional && c != checkValid {
		return func(_ *Gateway, x *exchange, _ resource) { h.ServeHTTP(x, x.r) }
	}
	return func(g *Gateway, x *exchange, _ resource) {
		if r, ok := g.withViewer(x, c); ok {
			h.ServeHTTP(x, r)
		}
	}
}

// withViewer copies the request, adding the client's permissions and stripping the public URL's
// prefix. If c does not admit the client's token, it writes the response and returns false.
func (g *Gateway) withViewer(x *exchange, c check) (*http.Request, bool) {
	ctx, u := x.r.Context(), *x.r.URL
	v, ok := g.viewer(x, c)
	if !ok {
		return nil, false
	}
	u.Path, u.RawPath = g.pathOf(x.r), ""
	r := x.r.WithContext(viewer.NewContext(ctx, v))
	r.URL = &u
	return r, true
}

func (g *Gateway) findRoute(r *http.Request, path string) *route {
	routes := g.router.all
	if len(path) > g.router.maxShort && path[1] != '-' {
		routes = g.router.long
	}
	for i := range routes {
		rt := &routes[i]
		if rt.fallback {
			return rt
		}
		customMatch := rt.match != nil && rt.match(g, r)
		if customMatch || rt.matchesPath(path) {
			return rt
		}
	}
	panic("the route table has no fallback")
}

func (g *Gateway) dispatch(x *exchange) {
	path := g.pathOf(x.r)
	rt := g.findRoute(x.r, path)
	if rt.method == "" && !g.acceptGet(x, path) {
		return
	}
	x.kind = rt.kind
	if g.cfg.Settings != nil && !g.awaitSettings(x, rt) {
		return
	}
	if len(x.r.Header["Cookie"]) > 0 && !g.useCookie(x, rt, path) {
		return
	}
	var res resource
	if rt.parse != nil {
		var ok bool
		if res, ok = rt.parse(g, x, path); !ok {
			return
		}
	}
	if g.authorize(x, rt.check, res) && g.checkConfirmed(x, rt, res) {
		rt.serve(g, x, res)
	}
}

// maxURL is the maximum length of a request URI in bytes, four times that of the longest target.
const maxURL = 8 << 10

// acceptGet reports whether x is an acceptable GET or HEAD request. If not, it writes the response.
func (g *Gateway) acceptGet(x *exchange, path string) bool {
	r := x.r
	limitUnreadBody(x)
	switch {
	case r.Method == http.MethodPost && strings.HasSuffix(path, hookPath) && g.unknownPrefix(path[1:]) != "":
		x.rejectUnknownPrefix(g.unknownPrefix(path[1:]))
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		x.Header().Set("Allow", "GET, HEAD")
		x.reject(http.StatusMethodNotAllowed, "method not allowed: use GET or HEAD, or PUT "+publish.Prefix+"MODULE/@v/VERSION.zip to publish a version")
	case len(r.RequestURI) > maxURL || len(path) > maxURL:
		x.reject(http.StatusRequestURITooLong, "URL is longer than 8 KiB")
	default:
		return true
	}
	return false
}

func hooksDisabled(w http.ResponseWriter, r *http.Request) {
	reply.Write(w, r, http.StatusNotFound, "webhooks are disabled: start the gateway with --hook-secret-file")
}

func (g *Gateway) serveHealth(x *exchange, _ resource) { x.writeReadiness(nil) }
func (g *Gateway) serveReady(x *exchange, _ resource)  { x.writeReadiness(g.cfg.Ready) }

func (g *Gateway) serveAvailable(x *exchange, _ resource) {
	check := g.cfg.Available
	if check == nil {
		check = g.cfg.Ready
	}
	x.writeReadiness(check)
}

func (g *Gateway) serveRobots(x *exchange, _ resource) {
	x.writeText(http.StatusOK, "User-agent: *\nDisallow: /\n", "public, max-age=86400")
}
