package direct

import (
	"context"
	"errors"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/upstream"
)

// refusal is the reason why a public name is not fetched. It says nothing about the repository or its host's state.
type refusal string

const (
	errPrivateRepository refusal = "its repository is private"
	errInternalAddress   refusal = "its host has a loopback, link-local or private address"
	errNeedsLogin        refusal = "its repository needs SSH or another protocol with a login"
	errAmbiguousURL      refusal = "its repository has an ambiguous URL"
)

func (e refusal) Error() string { return string(e) }

func isRefusal(err error) bool {
	_, ok := errors.AsType[refusal](err)
	return ok
}

func (r *request) explainRefusal(reason refusal) error {
	return &cacheapi.Error{
		Reason: cacheapi.NotFound, Source: source, Err: errors.Join(upstream.ErrRefused, reason),
		Text: "the module is not private, and " + string(reason) + ": to fetch it from version control, ask the proxy operator to add " +
			r.suggestedPattern() + " to --private",
	}
}

// suggestedPattern returns the host and the first element of the requested path, which is usually a team.
func (r *request) suggestedPattern() string {
	parts := strings.SplitN(r.target.Path, "/", 3)
	return strings.Join(parts[:min(2, len(parts))], "/")
}

// isPrivatePlace reports whether a URL matches the private patterns of any node, or the repository of a
// credentials entry. Hosts accept many spellings of a URL, so it ignores case, the port and ".git".
func (d *Direct) isPrivatePlace(ctx context.Context, u *url.URL, dirs ...string) bool {
	patterns := slices.Concat([]string{d.cfg.Private, d.cfg.PrivateElsewhere()}, d.cfg.Credentials.Repositories(ctx))
	private := privacy.Patterns(strings.ToLower(strings.Join(patterns, ",")))
	place := strings.ToLower(strings.TrimSuffix(u.Hostname(), ".") + path.Join("/", u.Path))
	place = strings.TrimSuffix(strings.TrimSuffix(strings.Replace(place, ".git/", "/", 1), ".git"), "/")
	dir := strings.ToLower(path.Join(dirs...))
	return private.Match(path.Join(place, dir)) || private.Match(path.Join(place+".git", dir))
}

// checkRepository refuses a public name whose repository is private. It sends no request.
func (r *request) checkRepository(ctx context.Context, loc location) error {
	if r.private || loc.URL == "" {
		return nil
	}
	u, err := url.Parse(loc.urls(false)[0])
	if err != nil {
		return errAmbiguousURL
	}
	var dir string
	if loc.Prefix != "" {
		dir = strings.TrimPrefix(r.target.Path, loc.Prefix)
	}
	switch {
	case r.isPrivatePlace(ctx, u), r.isPrivatePlace(ctx, u, loc.Subdir, dir):
		return errPrivateRepository
	case hasParentElement(loc.URL), strings.ContainsAny(loc.URL, "?#"):
		return errAmbiguousURL
	}
	return nil
}

// hasParentElement reports whether a server may read ".." in a part of a URL. That could leave the directory to
// which the operator's rewrite leads.
func hasParentElement(text string) bool {
	text = strings.NewReplacer("%2e", ".", "%2f", "/", "%5c", "/", `\`, "/", ";", "/").Replace(strings.ToLower(text))
	return slices.Contains(strings.Split(text, "/"), "..")
}

// admit refuses a public name that may not use the repository at loc. Call it before waiting for the host, whose
// backoff would reveal its state. Each connection is checked again, so admit leaves other failures to those.
func (r *request) admit(ctx context.Context, loc location) error {
	if err := r.checkRepository(ctx, loc); err != nil || r.private {
		return err
	}
	var config publicConfig
	if loc.VCS == "git" || loc.VCS == "" {
		var err error
		if config, err = r.publicGitConfig(ctx); err != nil {
			return err
		}
	}
	if _, err := r.checkRoute(ctx, config, config.rewrite(loc.urls(false)[0]), inAdvance); isRefusal(err) {
		return err
	}
	return nil
}

// admitSite is like admit, for the web server in the requested path.
func (r *request) admitSite(ctx context.Context) error {
	if r.private {
		return nil
	}
	site, _, _ := strings.Cut(r.target.Path, "/")
	if _, err := r.guard.resolve(ctx, site, inAdvance); isRefusal(err) {
		return err
	}
	return nil
}

// isRefused reports whether the request may not contact the server that HostOf names. loc is from knownLocation.
func (r *request) isRefused(ctx context.Context, loc location) bool {
	if loc.URL == "" {
		return r.admitSite(ctx) != nil
	}
	return isRefusal(r.admit(ctx, loc))
}

// urlsOf returns the URLs to try for the repository at loc.
func (r *request) urlsOf(loc location) []string {
	urls := loc.urls(r.isInsecure(r.target.Path))
	if r.private || len(urls) == 1 {
		return urls
	}
	return slices.DeleteFunc(urls, func(url string) bool { return strings.HasPrefix(url, "ssh://") })
}
