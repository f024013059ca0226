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

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// ParseVanityHost reads the name of a host that module paths begin with, also out of a URL or with
// a slash behind it.
func ParseVanityHost(text string) (string, error) {
	host := strings.TrimSuffix(text, "/")
	if _, rest, ok := strings.Cut(host, "://"); ok {
		host = rest
	}
	host = strings.ToLower(host)
	if strings.Contains(host, "/") || module.CheckPath(host) != nil {
		return "", errors.New("want the host that module paths begin with, such as go.example.com")
	}
	return host, nil
}

const (
	maxPrefixes = 16               // of an import path that are looked for
	newLimit    = 10 * time.Second // for a module in a folder of one that is held; most of those are packages
)

//go:embed vanity.html
var vanityHTML string

var vanityPage = template.Must(template.New("vanity").Parse(vanityHTML)) //nolint:gochecknoglobals // never written

// vanityData is what the page of an import path says.
type vanityData struct {
	Style        template.CSS
	Path, Module string // Module is the one that Path is in
	Proxy        string // URL, for the go command; "" leaves the tag out
}

// standIn answers in place of a vanity host, and reports whether that was asked for.
func (g *Gateway) standIn(x *exchange) bool {
	if len(g.cfg.VanityHosts) == 0 || x.r.Method != http.MethodGet && x.r.Method != http.MethodHead {
		return false
	}
	host := g.vanityHost(x.r)
	path := strings.TrimSuffix(host+trimSlashes(x.r.URL.Path), "/")
	byGo := x.r.URL.Query().Get("go-get") == "1"
	if host == "" || !byGo && (path == host || strings.Contains(path, "@") || isServed(path[len(host)+1:])) {
		return false
	}
	list, err := target.ForModule(path, target.List)
	switch {
	case err != nil:
		x.refuse(http.StatusNotFound, "not found: no module can have that name: "+err.Error())
	case g.cfg.Ours != nil && slices.ContainsFunc(x.r.Header["Via"], func(via string) bool { return g.cfg.Ours(viaName(via)) }):
		x.refuse(http.StatusBadGateway, host+" leads to this cluster now, which looks for the repository of "+path+" itself")
	case !g.admit(x, list.String()):
	case byGo:
		g.leadHere(x, host, list)
	default:
		g.present(x, list)
	}
	x.kind = kindPage
	return true
}

// vanityHost returns which of the vanity hosts a client has asked, "" for none. A proxy may have
// replaced the Host header.
func (g *Gateway) vanityHost(r *http.Request) string {
	for _, host := range []string{r.Host, firstOf(r.Header, "X-Forwarded-Host")} {
		name := strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
		if slices.Contains(g.cfg.VanityHosts, name) {
			return name
		}
	}
	return ""
}

// leadHere tells a go command that the module of a list is to be had from this gateway. What is
// no module gets no tag: its list may be in trouble while the repository is down, which
// would end a 'go get' of a package that is in a module held here.
func (g *Gateway) leadHere(x *exchange, host string, list target.Target) {
	x.about(list)
	x.private = g.isPrivate(list)
	if err := g.find(x.r.Context(), list); err != nil {
		x.fail(err)
		return
	}
	proxy := "https://" + host
	if g.cfg.PublicURL != nil {
		proxy = g.cfg.PublicURL.String()
	} else if _, port, ok := strings.Cut(x.r.Host, ":"); ok && strings.HasPrefix(strings.ToLower(x.r.Host), host+":") {
		proxy += ":" + port
	}
	g.page.write(x, vanityPage, vanityData{g.page.data.Style, list.Path, list.Path, proxy})
}

// present shows people where a package is.
func (g *Gateway) present(x *exchange, list target.Target) {
	x.about(list)
	x.private = g.isPrivate(list)
	found := g.heldPrefix(x.r.Context(), list.Path)
	if found == "" {
		x.fail(&cache.Error{Reason: cache.NotCached, Text: "this cache holds no module of that name"})
		return
	}
	g.page.write(x, vanityPage, vanityData{Style: g.page.data.Style, Path: list.Path, Module: found})
}

// find returns nil if the cluster holds the module of a list or can have it.
func (g *Gateway) find(ctx context.Context, list target.Target) error {
	if g.look(ctx, list, cache.OnlyIfCached) == nil {
		return nil
	}
	folder, _ := cutLast(list.Path)
	parent := g.heldPrefix(ctx, folder)
	if parent != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, newLimit)
		defer cancel()
	}
	err := g.look(ctx, list, cache.AllowFill)
	if err != nil && parent != "" && !cache.ReasonOf(err).Absent() {
		return &cache.Error{Reason: cache.NotCached, Text: "as far as is known here it is in the module " + parent, Err: err}
	}
	return err
}

// heldPrefix returns the longest beginning of an import path that is a module held here.
func (g *Gateway) heldPrefix(ctx context.Context, path string) string {
	for range maxPrefixes {
		if list, err := target.ForModule(path, target.List); err == nil && g.look(ctx, list, cache.OnlyIfCached) == nil {
			return path
		}
		var more bool
		if path, more = cutLast(path); !more {
			break
		}
	}
	return ""
}

// look asks for a list of versions, as a request for it would.
func (g *Gateway) look(ctx context.Context, list target.Target, mode cache.Mode) error {
	if err := g.cfg.Purges.Check(list.String()); err != nil {
		return err
	}
	req := cache.Request{Target: list, Mode: mode, Refresh: g.cfg.Refreshes.Latest(list.Path).Number}
	if mode == cache.OnlyIfCached {
		if g.mutable.get(list.String()) != nil {
			return nil
		}
		req.Scope = cache.AnyFile
	}
	_, _, err := g.flights.do(ctx, req, g.fly)
	return err
}

// cutLast cuts the last element off a path; more says that there was another one.
func cutLast(path string) (before string, more bool) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 0)], i > 0
}
