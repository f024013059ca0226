package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

func (c *checker) checkModule(ctx context.Context, text string) {
	n, err := modname.Parse(text)
	if err == nil && n.Below {
		n, err = modname.Parse(n.Path)
	}
	if err != nil {
		c.report(Fail, "module", "", "%v", err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if patterns := privacy.Patterns(c.GoEnv["GONOPROXY"]); patterns.Match(n.Path) {
		fix := ""
		if rest := patterns.Without(c.privatePattern(ctx, n.Path)); !rest.Match(n.Path) {
			fix = c.setCommand("GONOPROXY", cmp.Or(string(rest), "none"))
		}
		c.report(Note, n.String(), fix, "matches GONOPROXY (%s), so it is fetched directly from its repository; not checked", patterns)
		return
	}
	for _, g := range c.gateways {
		if !g.usable && g.isBackup && g.failureVerdict() == Fail {
			c.report(Fail, n.String(), "", "the go command falls back to %s, which does not work", g)
			return
		}
		if g.usable && !g.isRingmod && c.isPrivate(n.Path) {
			c.report(Note, n.String(), "", "not checked at %s, because the module is private and that is not a ringmod gateway", g)
		} else if g.usable && c.checkModuleAt(ctx, g, n) {
			return
		}
	}
	if len(c.gateways) == 0 {
		c.report(Note, n.String(), "", "not checked, because GOPROXY has no gateway")
	}
}

// privatePattern returns the pattern by which every proxy in GOPROXY treats a module as private. It returns "" if
// one of them might send the module's name to a public host.
func (c *checker) privatePattern(ctx context.Context, path string) (pattern privacy.Patterns) {
	database, _, _ := strings.Cut(c.database(), "+")
	lookup, err := target.ForLookup(database, module.Version{Path: path, Version: anyVersion(path)})
	if err != nil || !c.isPrivate(path) { // only the request for a private module forbids a fetch
		return ""
	}
	for _, e := range entries(c.GoEnv["GOPROXY"]) {
		if !e.IsProxy() {
			break
		}
		g := c.gatewayAt(e.index)
		if g == nil || !g.isRingmod || !g.usable {
			return ""
		}
		resp, err := c.get(ctx, g, lookup.String())
		if err != nil {
			return ""
		}
		named := privacy.Patterns(resp.header.Get(privacy.PatternHeader))
		if named == "" || (pattern != "" && named != pattern) {
			return ""
		}
		pattern = named
	}
	return pattern
}

// anyVersion returns a version that is valid for a module path.
func anyVersion(path string) string {
	_, major, _ := module.SplitPathVersion(path)
	return cmp.Or(module.PathMajorPrefix(major), "v0") + ".0.0"
}

func (c *checker) isPrivate(path string) bool { return goenv.Settings(c.GoEnv).Private().Match(path) }

// checkModuleAt downloads n from g. It returns false if the go command would try the next proxy.
func (c *checker) checkModuleAt(ctx context.Context, g *gateway, n modname.Name) bool {
	version, resp, err := c.download(ctx, g, n)
	switch missing := err == nil && (resp.status == http.StatusNotFound || resp.status == http.StatusGone); {
	case err != nil:
		c.report(g.failureVerdict(), n.String(), "", "%s: %v", g, err)
	case resp.status == http.StatusOK:
		c.checkLookup(ctx, g, n, version)
		if resp.staleAge > 0 {
			c.report(Note, n.String(), "", "the module's source does not answer %s, so this is its response of %s ago; ask the operators to run 'ringmod status'",
				g, textfmt.Duration(resp.staleAge))
		}
		return true
	case missing && c.isPrivate(n.Path) && strings.Contains(resp.header.Get("Cache-Status"), "detail=not_cached"):
		c.report(Note, n.String(), "", "not checked: the module is private and not cached, and %s does not confirm that its --private covers the module", g)
		return true
	case resp.status == http.StatusNotFound && c.checkPackage(ctx, g, n):
		return true
	case missing && g.hasFallback:
		c.report(Note, n.String(), "", "%s: %s; the go command falls back to the next GOPROXY entry", g, resp.text())
		return false
	default:
		c.report(g.failureVerdict(), n.String(), "", "%s returned %d: %s", g, resp.status, resp.text())
	}
	return g.failureVerdict() == Fail
}

// checkPackage treats n as a package path, as 'go get' does, and reports whether g serves a module that has it.
func (c *checker) checkPackage(ctx context.Context, g *gateway, n modname.Name) bool {
	var parent module.Version
	resolve := func(path string) []string {
		if c.isPrivate(path) != c.isPrivate(n.Path) { // no part of a private name may go to a public host
			return nil
		}
		parent.Path = path
		parent.Version, _, _ = c.download(ctx, g, modname.Name{Path: path, Version: n.Version})
		return strings.Fields(parent.Version)
	}
	open := func(ctx context.Context, zip target.Target) (*cacheapi.Object, error) {
		req, err := c.newRequest(ctx, g, zip.String())
		if err != nil {
			return nil, err
		}
		resp, err := c.http.Do(req) //nolint:bodyclose // HaveDirectory closes it
		if err != nil {
			return nil, err
		}
		return &cacheapi.Object{Size: resp.ContentLength, Body: resp.Body}, nil
	}
	found := new(pkgpath.Zips).HaveDirectory(ctx, n.Path, resolve, open)
	if found {
		c.checkLookup(ctx, g, modname.Name{Path: parent.Path, Version: n.Version}, parent.Version)
	}
	return found
}

// download resolves n to a version and downloads its go.mod file and zip. It returns the last response, with the staleAge of the first.
func (c *checker) download(ctx context.Context, g *gateway, n modname.Name) (version string, resp *response, err error) {
	t, err := target.ForModule(n.Path, target.Latest)
	if n.Version != "" && n.Version != "latest" {
		t, err = target.ForVersion(module.Version{Path: n.Path, Version: n.Version}, target.Info)
	}
	if err != nil {
		return "", nil, err
	}
	if resp, err = c.get(ctx, g, t.String()); err != nil || resp.status != http.StatusOK {
		return "", resp, err
	}
	staleAge := resp.staleAge
	var info struct{ Version string }
	if err := json.Unmarshal(resp.body, &info); err != nil {
		return "", nil, err
	}
	for _, kind := range []target.Kind{target.Mod, target.Zip} {
		if t, err = target.ForVersion(module.Version{Path: n.Path, Version: info.Version}, kind); err != nil {
			return "", nil, err
		}
		if resp, err = c.get(ctx, g, t.String()); err != nil || resp.status != http.StatusOK {
			return "", resp, err
		}
		if resp.isWebPage() {
			return "", nil, fmt.Errorf("%s is a web page, such as a sign-in page; check the URL and your credentials", t.String())
		}
	}
	resp.staleAge = staleAge
	return info.Version, resp, nil
}

// checkLookup checks that g serves a version's checksum, if the go command would request it there.
func (c *checker) checkLookup(ctx context.Context, g *gateway, n modname.Name, version string) {
	database, _, _ := strings.Cut(c.database(), "+")
	lookup, _ := target.ForLookup(database, module.Version{Path: n.Path, Version: version}) // c.download has validated the path and version
	if g.servesSumdb && c.GoEnv["GOSUMDB"] != "off" && !privacy.Patterns(c.GoEnv["GONOSUMDB"]).Match(n.Path) {
		resp, err := c.get(ctx, g, lookup.String())
		if err == nil && resp.status != http.StatusOK {
			c.reportLookup(g, n, version, resp)
			return
		}
	}
	c.report(OK, n.String(), "", "%s serves %s", g, version)
}

// reportLookup reports that g does not serve a checksum. Gateways refuse to look up private modules, and name the pattern only to those who may read them.
func (c *checker) reportLookup(g *gateway, n modname.Name, version string, resp *response) {
	pattern := privacy.Patterns(resp.header.Get(privacy.PatternHeader)).Matching(n.Path)
	existing := strings.Trim(c.GoEnv["GONOSUMDB"], ",")
	fix := c.setCommand("GONOSUMDB", strings.TrimPrefix(existing+","+cmp.Or(pattern, n.Path), ","))
	switch {
	case resp.status != http.StatusForbidden:
		c.report(Fail, n.String(), "", "%s serves %s, but not its checksum: %s", g, version, resp.text())
	case pattern == "":
		c.report(Fail, n.String(), fix, "%s serves %s, but not its checksum: %s; if the module is private, add it to GONOSUMDB", g, version, resp.text())
	default:
		c.report(Fail, n.String(), fix, "%s serves %s, but not its checksum, because modules that match %s are private", g, version, pattern)
	}
}
