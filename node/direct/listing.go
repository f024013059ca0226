package direct

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
	"github.com/ringmod/ringmod/node/direct/internal/shared"
)

// A listing is shared between module paths for ten times as long as it took, within these bounds.
const (
	minListingReuse = 5 * time.Second
	maxListingReuse = 30 * time.Second
	// repositoryIdle is how long the listing of an unused repository stays in memory.
	repositoryIdle = 2 * time.Minute
)

// listing is a repository's refs at one time.
type listing struct {
	refs      refs.Listing
	digest    uint64 // of refs
	url       string // at which the repository was found
	fetchURL  string // to which that redirects
	began     time.Time
	large     bool // see largeListing
	anonymous bool // it took no login
	// unrequested marks the listing of background work. No later client gets it, because it could hide a new tag.
	unrequested bool
}

// repository is what the module paths of one repository share, apart from the clone.
type repository struct {
	listing shared.Value[listing]

	// The other fields are guarded by repositories.mu.
	url         string        // of the last listing
	digest      uint64        // of the last listing
	reuse       time.Duration // of the last listing
	large       bool          // the last listing was
	path        string        // of the last request
	used        time.Time     // by that request
	usedByOther time.Time     // by the last request for another path
}

type repositories struct {
	mu    sync.Mutex
	byKey map[string]*repository
}

// use notes a request for a module path. It returns how old a listing may be: reuse pays only while
// several paths are requested or if it is large, and otherwise each request sees the host's present refs. Background work leaves no trace.
func (rs *repositories) use(key, path string, isBackground bool) (_ *repository, maxAge time.Duration, lastURL string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.byKey == nil || len(rs.byKey) >= maxRemembered {
		rs.byKey = map[string]*repository{}
	}
	repo := cmp.Or(rs.byKey[key], &repository{reuse: minListingReuse})
	rs.byKey[key] = repo
	if isBackground { // it takes minutes to go through the modules of a large repository
		return repo, maxListingReuse, repo.url
	}
	if repo.path != path {
		repo.path, repo.usedByOther = path, repo.used
	}
	repo.used = time.Now()
	if repo.large || time.Since(repo.usedByOther) < repo.reuse {
		maxAge = repo.reuse
	}
	return repo, maxAge, repo.url
}

func (rs *repositories) noteListing(repo *repository, l listing, took time.Duration) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	repo.digest = l.digest
	repo.url, repo.large, repo.reuse = l.url, l.large, min(max(10*took, minListingReuse), maxListingReuse)
}

// lastDigest returns the digest of the refs that a repository was last seen with, or 0.
func (rs *repositories) lastDigest(key string) uint64 {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if repo := rs.byKey[key]; repo != nil {
		return repo.digest
	}
	return 0
}

func (rs *repositories) dropIdle() {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	maps.DeleteFunc(rs.byKey, func(_ string, repo *repository) bool { return time.Since(repo.used) > repositoryIdle })
}

// repositoryKey identifies a listing and a clone. Public names have their own, and so has each credentials pattern.
// Otherwise any module's go-import tag could name a private repository and expose what was fetched from it.
func (r *request) repositoryKey(loc location) string {
	if !r.private {
		return "(public) " + loc.VCS + " " + loc.URL
	}
	return r.entry.Pattern + " " + loc.VCS + " " + loc.URL
}

// listing returns the refs of the repository at loc, as of notBefore or later.
func (r *request) listing(ctx context.Context, loc location, notBefore time.Time) (listing, error) {
	if err := r.admit(ctx, loc); err != nil {
		return listing{}, err
	}
	if !goimport.AllowsGit(r.getenv("GOVCS"), loc.Prefix, privacy.Patterns(r.cfg.Private).Match(loc.Prefix)) {
		return listing{}, &cacheapi.Error{Reason: cacheapi.Denied, Source: source, Text: notAllowed + " git for this module; see 'go help vcs'"}
	}
	if err := r.checkGit(); err != nil {
		return listing{}, &cacheapi.Error{Reason: cacheapi.Broken, Text: err.Error() + "; ask the proxy operator to install it", Err: egress.ErrLocal}
	}
	if err := r.checkRobots(ctx, loc); err != nil {
		return listing{}, err
	}
	unrequested := !r.options.May(purpose.ShareResult)
	repo, maxAge, lastURL := r.repositories.use(r.repositoryKey(loc), r.target.Path, unrequested)
	if oldest := r.oldest(maxAge); oldest.After(notBefore) {
		notBefore = oldest
	}
	list := func(ctx context.Context) (listing, error) {
		start := time.Now()
		l, err := r.listRefs(ctx, loc, lastURL, "--heads", "--tags")
		r.noteListing(ctx, loc, l, err)
		l.unrequested, l.digest = unrequested, l.refs.Digest()
		if err == nil {
			r.repositories.noteListing(repo, l, time.Since(start))
		}
		return l, err
	}
	l, began, err := repo.listing.Get(ctx, r.background, notBefore, list)
	if l.unrequested && !unrequested && began.Before(r.began) {
		l, began, err = repo.listing.Get(ctx, r.background, r.began, list)
	}
	l.began = began
	return l, err
}

// Refs maps each tag ref of the git repository at url, such as "refs/tags/v1.0.0", to its commit
// hash, without fetching the commits. path is the module that url is claimed to contain.
//
// url is not trusted, because a module proxy could name a host on the internal network. It is only compared with
// path's own URL. The error has the reason cacheapi.Broken if that is another repository, and NotFound or Gone if it is missing.
func (d *Direct) Refs(ctx context.Context, path, url string, o cacheapi.Options) (map[string]string, error) {
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	r, err := d.newRequest(ctx, list, o)
	if err != nil {
		return nil, err
	}
	record, _ := d.records.Record(path)
	loc := location{Tag: record.Tag}
	isRecorded := loc.isGitAt(url)
	if !isRecorded {
		if loc, err = r.locate(ctx); err != nil {
			return nil, r.explain(ctx, err)
		}
		r.storeImport(ctx, loc, true)
	}
	if !loc.isGitAt(url) {
		return nil, &cacheapi.Error{Reason: cacheapi.Broken, Source: source, Text: "the module has moved to another repository or is not in a git repository"}
	}
	l, err := r.listing(ctx, loc, r.began)
	if _, failed := errors.AsType[*hostError](err); failed && isRecorded { // the recorded scheme may no longer be served
		r.pages.Remove(pageKey{path, r.entry.Pattern, r.private})
		if now, locateErr := r.locate(ctx); locateErr == nil && now.URL != loc.URL && now.isGitAt(url) {
			r.storeImport(ctx, now, true)
			l, err = r.listing(ctx, now, r.began)
		}
	}
	if err != nil {
		return nil, r.explain(ctx, err)
	}
	return l.refs.WithPrefix(refs.Tags).ByName(), nil
}
