package direct

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/node/credentials"
)

const (
	// maxRoots limits the repositories that are tried for one path, which the client chooses.
	maxRoots = 22
	// refsRequest follows a repository's URL in git's first request.
	refsRequest = "/info/refs?service=git-upload-pack"
)

// possibleRoots returns the prefixes of path that can be a repository on a code host, shortest first.
func possibleRoots(path string) []string {
	minSlashes := 2 // HOST/OWNER/NAME
	if strings.HasPrefix(path, "dev.azure.com/") {
		minSlashes++
	}
	roots := slices.DeleteFunc(slices.Collect(prefixes(path)), func(root string) bool {
		return strings.Count(root, "/") < minSlashes || strings.HasSuffix(root, "/_git")
	})
	slices.Reverse(roots)
	return roots[:min(len(roots), maxRoots)]
}

// findHiddenTags examines a page without tags, which hosts also send to a token that has expired or may only
// clone. Only their git endpoints tell these apart. The path is absent if there are neither tags nor an error.
func (r *request) findHiddenTags(ctx context.Context, path string, p page) ([]goimport.Tag, error) {
	roots := possibleRoots(path)
	if len(roots) == 0 {
		if !p.signIn || !p.hasLogin || !strings.Contains(path, "/") {
			return nil, nil
		}
		// This is a vanity path behind a portal, or the page of an owner, which accepts no tokens.
		_, err := r.probeRepository(ctx, path+"/ringmod-probe")
		return nil, err
	}
	if p.hasLogin {
		anonymous, err := r.requestPage(ctx, path, logins{})
		e, ok := errors.AsType[*hostError](err)
		hidden := ok && (e.reason.Absent() || e.reason == cacheapi.Denied)
		if err != nil && !hidden {
			return nil, err
		}
		if tag, err := goimport.Select(anonymous.tags, path); err == nil {
			return r.verifyAnonymousTag(ctx, path, tag)
		}
	}
	root, err := r.findRepository(ctx, roots)
	if root == "" {
		return nil, err
	}
	return r.rereadPage(ctx, path, root)
}

// findRepository returns the first of roots that is a repository, or "". A web page in place of refs is an error only
// if there is none, because a host may send one for the group that contains the repository.
func (r *request) findRepository(ctx context.Context, roots []string) (string, error) {
	var pageErr error
	for _, root := range roots {
		switch exists, err := r.probeRepository(ctx, root); {
		case isWebPageError(err):
			pageErr = err
		case err != nil:
			return "", err
		case exists:
			return root, nil
		}
	}
	return "", pageErr
}

// detectFilter examines a page without tags that was sent to an anonymous request. It returns an
// error if the page has come from a code host that also sends a web page in place of refs.
func (r *request) detectFilter(ctx context.Context, path string) error {
	roots := possibleRoots(path)
	if len(roots) == 0 || !r.siteIsCodeHost(ctx) {
		return nil
	}
	if _, err := r.findRepository(ctx, roots); isWebPageError(err) {
		return err
	}
	return nil
}

// siteIsCodeHost reports whether the host in the requested path has served a repository.
func (r *request) siteIsCodeHost(ctx context.Context) bool {
	return r.cfg.Prober.HostHasSupplied(ctx, r.sourceOf(ctx, location{}))
}

// verifyAnonymousTag returns the tag of the repository that git finds for path, if any. GitLab tells anonymous clients
// that the first two elements of any path are a repository, so the real one may be further down, in a subgroup.
func (r *request) verifyAnonymousTag(ctx context.Context, path string, tag goimport.Tag) ([]goimport.Tag, error) {
	candidates := []goimport.Tag{tag}
	if tag.VCS != "git" {
		return candidates, nil
	}
	_, project, _ := strings.Cut(tag.Prefix, "/")
	base := strings.TrimSuffix(tag.URL, ".git")
	for _, root := range possibleRoots(path) {
		if rest, ok := strings.CutPrefix(root, tag.Prefix+"/"); ok && strings.HasSuffix(base, "/"+project) {
			candidates = append(candidates, goimport.Tag{Prefix: root, VCS: "git", URL: base + "/" + rest + tag.URL[len(base):]})
		}
	}
	// At most one exists, because a project cannot have the path of a group.
	last, _ := r.lastLocation(path)
	slices.SortStableFunc(candidates, func(a, b goimport.Tag) int { return sliceutil.TrueFirst(a.URL == last.URL, b.URL == last.URL) })
	for _, candidate := range candidates {
		_, err := r.listing(ctx, location{Tag: candidate}, time.Time{})
		if err == nil {
			return []goimport.Tag{candidate}, nil
		}
		if e, ok := errors.AsType[*hostError](err); !ok || !e.isMissingRepository() {
			return nil, err
		}
	}
	return nil, nil
}

// rereadPage returns the tags for a path in the repository at root, which exists. A token that was too new works by now.
func (r *request) rereadPage(ctx context.Context, path, root string) ([]goimport.Tag, error) {
	for _, name := range slices.Compact([]string{path, root}) {
		switch p, err := r.authenticatedPage(ctx, name); {
		case lacksTags(p, err):
		case name == path:
			return p.tags, err
		default: // the host has pages only for modules
			return nil, err
		}
	}
	return nil, &hostError{
		verdict: verdict{reason: cacheapi.Denied, hint: "ask the proxy operator to give the token API access, or to add a repository key to the --credentials file"},
		output:  "the repository exists, but its host sends this node no go-import tag", discovery: true,
	}
}

// probeRepository reports whether a repository is at https://root. Unlike git, it tolerates a server that is not a code host.
func (r *request) probeRepository(ctx context.Context, root string) (exists bool, err error) {
	url := "https://" + root
	err = r.withCredentials(ctx, root, func(e credentials.Entry) error {
		logins := r.logins(ctx, e, true)
		return r.withHost(ctx, siteOf(root), root, false, func() error {
			resp, err := r.getFromSite(ctx, root+refsRequest, logins)
			if err != nil {
				return pageFailure(err)
			}
			defer resp.Body.Close()
			exists = resp.StatusCode == http.StatusOK && strings.HasPrefix(resp.Header.Get("Content-Type"), "application/x-git")
			if !exists && isSignIn(resp) {
				return signInError(url, hadLogin(resp))
			}
			isWebPage := resp.StatusCode == http.StatusOK && strings.Contains(resp.Header.Get("Content-Type"), "html")
			if isWebPage && r.siteIsCodeHost(ctx) {
				failure := webPageError(url)
				failure.discovery = true
				return failure
			}
			if resp.StatusCode == http.StatusOK {
				return nil
			}
			failure := responseFailure(resp, fmt.Sprint("the go-import page has no tag, and the repository returned ", resp.StatusCode, " ", http.StatusText(resp.StatusCode)))
			failure.ambiguous, failure.url, failure.hasLogin = failure.reason.Absent(), url, hadLogin(resp)
			return failure
		})
	})
	if e, ok := errors.AsType[*hostError](err); ok && e.isMissingRepository() {
		return false, nil
	}
	return exists, err
}

// contradiction returns the failure of the module's recorded repository that keeps a missing go-import tag from meaning absence, or nil.
func (r *request) contradiction(ctx context.Context) error {
	own, known := r.records.Record(r.target.Path)
	if !known || own.VCS != "git" {
		return nil
	}
	loc := location{Tag: own.Tag}
	sameHost := strings.HasPrefix(r.target.Path, loc.hostname()+"/")
	if !sameHost && !r.private {
		return nil
	}
	_, err := r.listing(ctx, loc, r.began)
	if err == nil {
		return nil
	}
	e, ok := errors.AsType[*hostError](err)
	denied := ok && (e.rejected || e.reason == cacheapi.Denied)
	refused := errors.Is(err, credentials.ErrRejected) || (denied && !e.isMissingRepository())
	if r.private && refused {
		return err
	}
	// A code host under maintenance may respond to everything with a page that has no tag.
	if sameHost && cacheapi.IsOutage(r.explain(ctx, err)) {
		return err
	}
	return nil
}
