package doctor

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/target"
)

// module tells whether the gateways have a module, and why not.
func (x *exam) module(ctx context.Context, text string) {
	n, err := modname.Parse(text)
	if err == nil && n.Below {
		n, err = modname.Parse(n.Path)
	}
	if err != nil {
		x.say(Fail, "module", "", "%v", err)
		return
	}
	if patterns := x.Go["GONOPROXY"]; module.MatchPrefixPatterns(patterns, n.Path) {
		x.say(Note, n.String(), x.set("GONOPROXY", "none"), "matches GONOPROXY (%s), so it is fetched directly from its repository; not checked", patterns)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTime)
	defer cancel()
	for _, g := range x.gateways {
		if g.usable && x.has(ctx, g, n) {
			return
		}
	}
	if len(x.gateways) == 0 {
		x.say(Note, n.String(), "", "not checked, because GOPROXY has no gateway")
	}
}

// has asks one gateway for all that a build needs of a module, and reports whether that is the
// last word.
func (x *exam) has(ctx context.Context, g *gateway, n modname.Name) bool {
	version, a, err := x.download(ctx, g, n)
	switch missing := err == nil && (a.status == http.StatusNotFound || a.status == http.StatusGone); {
	case err != nil:
		x.say(g.trouble(), n.String(), "", "%s: %v", g, err)
	case a.status == http.StatusOK:
		x.verified(ctx, g, n, version)
		return true
	case missing && g.next:
		x.say(Note, n.String(), "", "%s: %s; the go command falls back to the next GOPROXY entry", g, a.text())
		return false
	default:
		x.say(g.trouble(), n.String(), "", "%s returned %d: %s", g, a.status, a.text())
	}
	return g.trouble() == Fail
}

// download gets a version with its zip, and returns the last answer.
func (x *exam) download(ctx context.Context, g *gateway, n modname.Name) (version string, a *answer, err error) {
	t, err := target.ForModule(n.Path, target.Latest)
	if n.Version != "" && n.Version != "latest" {
		t, err = target.ForVersion(module.Version{Path: n.Path, Version: n.Version}, target.Info)
	}
	if err != nil {
		return "", nil, err
	}
	if a, err = x.get(ctx, g, t.String()); err != nil || a.status != http.StatusOK {
		return "", a, err
	}
	var info struct{ Version string }
	if err := json.Unmarshal(a.body, &info); err != nil {
		return "", nil, err
	}
	if t, err = target.ForVersion(module.Version{Path: n.Path, Version: info.Version}, target.Zip); err != nil {
		return "", nil, err
	}
	a, err = x.get(ctx, g, t.String())
	return info.Version, a, err
}

// verified tells whether the go command finds the checksums of what it has downloaded.
func (x *exam) verified(ctx context.Context, g *gateway, n modname.Name, version string) {
	database, _, _ := strings.Cut(x.database(), "+")
	lookup, _ := target.ForLookup(database, module.Version{Path: n.Path, Version: version}) // download has named it
	if g.serves && x.Go["GOSUMDB"] != "off" && !module.MatchPrefixPatterns(x.Go["GONOSUMDB"], n.Path) {
		a, err := x.get(ctx, g, lookup.String())
		if err == nil && a.status != http.StatusOK {
			fix, hint := "", ""
			if a.status == http.StatusForbidden { // gateways refuse to look up private modules
				host, _, _ := strings.Cut(n.Path, "/")
				fix, hint = x.set("GONOSUMDB", strings.TrimPrefix(x.Go["GONOSUMDB"]+","+host, ",")), "; if the module is private, add it to GONOSUMDB"
			}
			x.say(Fail, n.String(), fix, "%s serves %s, but not its checksum: %s%s", g, version, a.text(), hint)
			return
		}
	}
	x.say(OK, n.String(), "", "%s serves %s", g, version)
}
