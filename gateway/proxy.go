package gateway

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
)

// parseObject parses a GOPROXY path. It leaves the object name unparsed, to keep memory hits cheap.
func (g *Gateway) parseObject(x *exchange, path string) (resource, bool) {
	r := x.r
	name, rooted := strings.CutPrefix(path, "/")
	if !rooted || hasEncodedSeparator(r.URL.RawPath) {
		x.fail(&target.Error{Target: path, Unrecognized: true, Err: errEncoded})
		return resource{}, false
	}
	if g.via != "" && viaContains(r.Header["Via"], g.via) {
		x.reject(http.StatusBadGateway, "proxy loop detected: an --upstream entry of this ringmod, or of a proxy behind it, leads back to this gateway; remove that entry")
		return resource{}, false
	}
	res := resource{object: name, mode: cacheapi.AllowFill}
	for { // the cached-only/ and -/age/ prefixes may come in any order
		if rest, ok := strings.CutPrefix(res.object, "cached-only/"); ok && res.mode != cacheapi.OnlyIfCached {
			res.object = strings.TrimLeft(rest, "/")
			res.mode = cacheapi.OnlyIfCached
		}
		duration, rest, found := cutAge(res.object)
		if !found {
			break
		}
		age, ok := g.parseAge(x, duration)
		if !ok {
			return resource{}, false
		}
		res.object = rest
		res.minAge = max(res.minAge, age)
	}
	if res.mode == cacheapi.AllowFill && isTrue(r.Header["Disable-Module-Fetch"]) && !g.fetchesPrivately(r, res.object) {
		res.mode = cacheapi.OnlyIfCached
		x.Header().Set("Vary", "Disable-Module-Fetch")
	}
	return res, true
}

func (g *Gateway) serveProxy(x *exchange, res resource) {
	if x.r.Method == http.MethodHead && g.rejectUnstored(x, res.object) {
		return
	}
	defer g.queueCompletion(x, res)
	// A hit needs no validation, because only names that target.Parse accepted are in memory.
	e := g.freshEntry(res.object, x.start)
	unfilteredHit := e != nil && scopeOf(e.target, res.mode) == cacheapi.AllVersions && !g.filters(e.target, res)
	if unfilteredHit && g.recheck(x, e) {
		x.setTarget(e.target)
		g.trackRequest(x, res.mode, e).Answer(e.body, 0, false)
		g.serveEntry(x, e, e.origin())
		return
	}
	switch {
	case !g.identify(x, res.object):
	case g.filters(x.target, res):
		g.serveFiltered(x, res)
	default:
		if x.private && x.target.Kind == target.SumdbLookup {
			x.Header().Set(privacy.PatternHeader, privacy.Patterns(g.privatePatterns()).Matching(x.target.Path))
		}
		g.serveMiss(x, res.mode)
	}
}

// identify parses name and sets x's target. If name is invalid, it responds and returns false.
func (g *Gateway) identify(x *exchange, name string) bool {
	t, err := target.Parse(name)
	if err != nil {
		g.rejectMalformed(x, name, err)
		return false
	}
	x.setTarget(t)
	x.private = g.isPrivate(t)
	return true
}

func (g *Gateway) isPrivate(t target.Target) bool {
	return privacy.Patterns(g.cfg.Private).Match(t.Path) || privacy.Patterns(g.cfg.NodesPrivate()).Match(t.Path)
}

// fetchesPrivately reports whether r disables fetching only to keep a name from public hosts, and
// the cluster does that anyway.
func (g *Gateway) fetchesPrivately(r *http.Request, object string) bool {
	if !isTrue(r.Header[privacy.Header]) {
		return false
	}
	t, err := target.Parse(object)
	return err == nil && privacy.Patterns(g.cfg.NodesPrivate()).Match(t.Path)
}

var errEncoded = errors.New("path contains a percent-encoded separator")

// hasEncodedSeparator reports whether rawPath has a percent-encoded slash, backslash or NUL.
func hasEncodedSeparator(rawPath string) bool {
	for {
		_, rest, ok := strings.Cut(rawPath, "%")
		if !ok || len(rest) < 2 {
			return false
		}
		switch rest[:2] {
		case "2f", "2F", "5c", "5C", "00":
			return true
		}
		rawPath = rest
	}
}

func isTrue(values []string) bool {
	return len(values) > 0 && strings.EqualFold(strings.TrimSpace(values[0]), "true")
}

// viaName returns the proxy's name (its "pseudonym" in RFC 9110) in an element of a Via header.
func viaName(element string) string {
	fields := strings.Fields(element)
	if len(fields) < 2 {
		return ""
	}
	return fields[1]
}

func viaContains(values []string, name string) bool {
	return len(values) > 0 && slices.Contains(sliceutil.Map(strings.Split(strings.Join(values, ","), ","), viaName), name)
}
