package direct

import (
	"context"
	"net/url"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/node/direct/internal/shared"
)

// How long a go-import tag is reused. A stored version is permanent, so it needs a more recent one.
const (
	tagLifetime            = 10 * time.Minute
	tagLifetimeForVersions = time.Minute
)

// location is a module's repository, and how it was found.
type location struct {
	goimport.Tag

	seen        time.Time // when the host served the tag; zero if the location has another origin
	unconfirmed bool      // it is from a stored record, because the vanity host is down
}

// urls returns the URLs to try for the repository, in the go command's order.
func (l location) urls(insecure bool) []string {
	if strings.Contains(l.URL, "://") {
		return []string{l.URL}
	}
	schemes := []string{"https", "ssh"}
	if insecure {
		schemes = []string{"git", "https", "http", "ssh"}
	}
	return sliceutil.Map(schemes, func(scheme string) string { return scheme + "://" + l.URL })
}

// isGitAt reports whether l is the git repository at url, over any protocol.
func (l location) isGitAt(url string) bool {
	return l.VCS == "git" && (l.URL == url || upstream.SameRepository(l.urls(false)[0], url))
}

// hostname returns the repository's host, without a port.
func (l location) hostname() string {
	u, err := url.Parse(l.urls(false)[0])
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// locate returns the repository of the requested module.
func (r *request) locate(ctx context.Context) (location, error) {
	if tag, err := r.impliedTag(); tag.URL != "" || err != nil {
		return location{Tag: tag}, err
	}
	lifetime := tagLifetime
	if r.target.Kind.Immutable() {
		lifetime = tagLifetimeForVersions
	}
	loc, err := r.discover(ctx, r.oldest(lifetime))
	if err == nil && loc.VCS != "git" && r.private {
		// The go command will request the tag without a Via header, so make sure that no gateway serves it by now.
		return r.discover(ctx, r.began)
	}
	return loc, err
}

// impliedTag returns the tag that follows from the path or from --credentials, or else the zero Tag.
func (r *request) impliedTag() (goimport.Tag, error) {
	tag, err := goimport.FromPath(r.target.Path)
	if err != nil {
		return tag, notFound(err.Error())
	}
	if root, url, ok := r.entry.Locate(r.target.Path); ok && tag.URL == "" {
		tag = goimport.Tag{Prefix: root, VCS: "git", URL: url}
	}
	return tag, nil
}

// likelyURL returns the URL by which to choose the repository's node, or "" if it is unknown. That node locates
// the repository itself, so a stored record is good enough: a wrong one costs only an extra clone.
func (r *request) likelyURL(ctx context.Context, locate func() (location, error)) string {
	if tag, err := r.impliedTag(); tag.URL != "" || err != nil {
		return tag.URL
	}
	if last, _ := r.lastLocation(r.target.Path); last.URL != "" {
		return last.URL
	}
	loc, _ := locate()
	r.storeImport(ctx, loc, false)
	return loc.URL
}

// discover returns the go-import tag of the requested path, from pages that were requested at or after notBefore.
func (r *request) discover(ctx context.Context, notBefore time.Time) (location, error) {
	loc, err := r.tagOn(ctx, r.target.Path, notBefore)
	if err != nil || loc.Prefix == r.target.Path {
		return loc, err
	}
	// Otherwise a page could claim the paths of its neighbors.
	root, err := r.tagOn(ctx, loc.Prefix, notBefore)
	switch {
	case err != nil:
		return location{}, err
	case root.Tag == loc.Tag:
		return loc, nil
	case notBefore.Before(r.began): // one of the pages may be outdated
		return r.discover(ctx, r.began)
	}
	return location{}, &hostError{verdict: verdict{reason: cacheapi.NotFound}, discovery: true, output: "the path and its prefix disagree about the go-import tag"}
}

// pageKey identifies a page. Its content can depend on the credentials.
type pageKey struct {
	path, pattern string
	private       bool
}

// tagOn returns the tag for the requested module on the page of an import path.
func (r *request) tagOn(ctx context.Context, path string, notBefore time.Time) (location, error) {
	if err := r.admitSite(ctx); err != nil {
		return location{}, err
	}
	key, cached := pageKey{path, r.entry.Pattern, r.private}, &shared.Value[page]{}
	if other, ok, _ := r.pages.PeekOrAdd(key, cached); ok {
		cached = other
	}
	site, rest, _ := strings.Cut(path, "/")
	if err := r.cfg.Hosts.Host(site, hostlimit.Repository).Crawl(ctx, "/"+rest+"?go-get=1", r.robots, r.options); err != nil {
		return location{}, err
	}
	p, seen, err := cached.Get(ctx, r.background, notBefore, func(ctx context.Context) (page, error) { return r.getPage(ctx, path) })
	if err != nil {
		return location{}, err
	}
	tag, err := goimport.Select(p.tags, r.target.Path)
	if err != nil {
		r.pages.Remove(key) // the module may be added at any moment
		return location{}, &hostError{verdict: verdict{reason: cacheapi.NotFound}, discovery: true, hasLogin: p.hasLogin, output: err.Error()}
	}
	return location{Tag: tag, seen: seen}, nil
}

func (d *Direct) isInsecure(path string) bool {
	return module.MatchPrefixPatterns(d.getenv("GOINSECURE"), path)
}
