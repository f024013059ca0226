package direct

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/gitobj"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct/internal/layout"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

const (
	// versionLifetime is how long the other files of a version come from the same commit without a new listing.
	versionLifetime = time.Minute
	// notFoundLifetime is how long a node caches a "not found".
	notFoundLifetime = time.Minute
)

// info is the content of a .info file.
type info struct {
	Version string
	Time    time.Time `json:",omitzero"`
	Origin  origin    `json:",omitzero"`
}

// origin has the fields of the go command's Origin.
type origin struct {
	VCS, URL, Subdir, Hash, TagPrefix, TagSum, Ref, RepoSum string `json:",omitempty"`
}

func (i info) response() (*upstream.Response, error) {
	data, err := json.Marshal(i)
	if err != nil {
		return nil, internalError("encoding a .info file", err)
	}
	return bytesResponse(data), nil
}

// version is a module version with its files.
type version struct {
	info
	snapshot
}

type versionKey struct {
	repository string
	module     layout.Module
	version    string
}

// resolved is a version and the time of the listing in which it was found.
type resolved struct {
	info

	listed time.Time
	refs   uint64 // the digest of that listing
}

// respond returns the requested file.
func (a *attempt) respond(ctx context.Context) (*upstream.Response, error) {
	if a.target.Kind.Immutable() {
		return a.versionFile(ctx)
	}
	resp, err := a.document(ctx)
	// The time for which the listing was reused counts toward the lifetime of the result.
	age := max(0, a.began.Sub(a.listed.began))
	if isInvalid(err) {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: source, Text: err.Error(), RetryAfter: notFoundLifetime - age}
	}
	if err != nil {
		return nil, err
	}
	resp.Age = age
	return resp, nil
}

// queryResult is the version that a query or @latest has selected among the refs with a digest.
type queryResult struct {
	info

	refs uint64
}

func (a *attempt) document(ctx context.Context) (_ *upstream.Response, err error) {
	if a.target.Kind == target.List {
		return a.versionList(ctx)
	}
	key := a.keyOf(a.target.Version)
	if last, ok := a.queries.Get(key); ok && a.options.VCS.IsEarly { // this saves running the go command
		if err := a.list(ctx, false); err != nil {
			return nil, err
		}
		if last.refs == a.listed.digest {
			return last.response()
		}
	}
	var v version
	if a.target.Kind == target.Latest {
		v, err = a.latest(ctx)
	} else {
		v, err = a.query(ctx, a.target.Version)
	}
	if err != nil {
		return nil, err
	}
	a.queries.Add(key, queryResult{v.info, a.listed.digest})
	return v.response()
}

func (a *attempt) versionFile(ctx context.Context) (*upstream.Response, error) {
	v, tagMoved, err := a.resolve(ctx, a.target.Version)
	if err != nil {
		return nil, err
	}
	resp, err := a.fileOf(ctx, v)
	if err == nil {
		resp.TagMoved = tagMoved
	}
	return resp, err
}

func (a *attempt) fileOf(ctx context.Context, v version) (*upstream.Response, error) {
	switch a.target.Kind {
	case target.Info:
		return v.response()
	case target.Mod:
		return bytesResponse(v.root.GoMod), nil
	default:
		return a.zip(ctx, v)
	}
}

func (a *attempt) keyOf(version string) versionKey {
	return versionKey{a.repositoryKey(a.loc), a.module, version}
}

// resolve finds a canonical version. tagMoved reports that its tag does not name the commit in the options.
func (a *attempt) resolve(ctx context.Context, name string) (v version, tagMoved bool, err error) {
	fixed := a.options.VCS.Commit
	if !gitobj.IsHash(fixed) { // an imported .info can name anything
		fixed = ""
	}
	known, isKnown := a.versions.Get(a.keyOf(name))
	isCurrent := isKnown && !known.listed.Before(a.oldest(versionLifetime))
	isStillReached := fixed == known.Origin.Hash && known.refs == a.repositories.lastDigest(a.repositoryKey(a.loc))
	if isCurrent && (fixed == "" || isStillReached) {
		if err := a.open(ctx, known.Origin.Hash); err != nil {
			return v, false, err
		}
		if s, err := a.snapshotAt(ctx, known.Origin.Hash); !errors.Is(err, gitobj.ErrMissing) { // or else the clone was evicted
			return version{known.info, s}, false, err
		}
	}
	switch {
	case module.IsPseudoVersion(name):
		v, err = a.findListed(ctx, name, a.pseudoVersion)
	case fixed == "":
		v, err = a.findListed(ctx, name, a.tagged)
	default:
		v, tagMoved, err = a.findFixed(ctx, name, fixed)
	}
	if err == nil && !tagMoved && a.options.May(purpose.ShareResult) { // a provisional copy must not choose the commit for a later client
		a.versions.Add(a.keyOf(name), resolved{v.info, a.listed.began, a.listed.digest})
	}
	return v, tagMoved, err
}

// findFixed finds a tagged version at a commit, or at its tag if no branch or tag reaches that commit any more.
func (a *attempt) findFixed(ctx context.Context, name, commit string) (v version, tagMoved bool, err error) {
	v, err = a.findListed(ctx, name, func(ctx context.Context, name string) (version, error) {
		ref, err := a.tagOf(name)
		if tagMoved = ref.Commit != commit; tagMoved {
			ref, err = a.findCommit(ctx, commit)
		}
		if err != nil {
			return version{}, err
		}
		return a.versionAt(ctx, name, ref)
	})
	if tagMoved && isAbsent(err) {
		v, err = a.tagged(ctx, name)
	}
	return v, tagMoved, err
}

// findListed calls find with a listing that may be reused, and again with a new one if the version may have been pushed since.
func (a *attempt) findListed(ctx context.Context, name string, find func(context.Context, string) (version, error)) (version, error) {
	if err := a.list(ctx, false); err != nil {
		return version{}, err
	}
	v, err := find(ctx, name)
	// The go command tries each version with the prefixes of a module's path, whose go.mod has another major version.
	isPathLookup := a.target.Kind == target.Query && a.listed.large && isInvalid(err)
	if !isAbsent(err) || isPathLookup || a.options.VCS.IsEarly || !a.listed.began.Before(a.began) {
		return v, err
	}
	if err := a.list(ctx, true); err != nil {
		return version{}, err
	}
	return find(ctx, name)
}

func (a *attempt) tagOf(version string) (refs.Ref, error) {
	name := a.module.TagName(version)
	ref, ok := a.listed.refs.Find(refs.Tags + name)
	if !ok {
		return ref, notFound("unknown revision " + name)
	}
	return ref, nil
}

// tagged finds a version that is not a pseudo-version.
func (a *attempt) tagged(ctx context.Context, name string) (version, error) {
	ref, err := a.tagOf(name)
	if err != nil {
		return version{}, err
	}
	return a.versionAt(ctx, name, ref)
}

// versionAt returns a tagged version with the files at ref.
func (a *attempt) versionAt(ctx context.Context, name string, ref refs.Ref) (version, error) {
	s, err := a.snapshotOf(ctx, ref)
	if err != nil {
		return version{}, err
	}
	from := origin{VCS: "git", URL: a.listed.url, Subdir: a.module.Dir, Hash: ref.Commit, Ref: ref.Name}
	return version{info{name, s.commit.Time, from}, s}, a.module.CheckTagged(name, s.root)
}

// taggedVersions returns the versions in order, including retracted ones, as the GOPROXY protocol requires.
func (a *attempt) taggedVersions(ctx context.Context) ([]string, error) {
	if err := a.list(ctx, false); err != nil {
		return nil, err
	}
	versions, _, err := a.versionsAmong(ctx, a.listed.refs)
	return versions, err
}

// versionsAmong returns the versions that some of the listed refs define, and the tags that it has read for that.
func (a *attempt) versionsAmong(ctx context.Context, listed refs.Listing) (versions []string, read refs.Listing, err error) {
	versions, err = a.module.Versions(listed, func(version string) (bool, error) {
		ref, err := a.tagOf(version)
		if err != nil {
			return false, err
		}
		read = append(read, ref)
		commit, err := a.commitOf(ctx, ref)
		if err != nil {
			return false, err
		}
		_, found, err := a.objects.ReadFile(ctx, commit, "go.mod")
		return found, err
	})
	return versions, read, err
}

func (a *attempt) versionList(ctx context.Context) (*upstream.Response, error) {
	versions, err := a.taggedVersions(ctx)
	if err == nil && len(versions) == 0 { // a directory that is not a module has no list
		_, err = a.moduleHead(ctx)
	}
	if err != nil {
		return nil, err
	}
	return listResponse(versions), nil
}

// moduleHead returns the default branch, if it has the module.
func (a *attempt) moduleHead(ctx context.Context) (refs.Ref, error) {
	ref, err := a.head(ctx)
	if err == nil {
		_, err = a.snapshotAt(ctx, ref.Commit)
	}
	return ref, err
}

// latest resolves @latest. It needs no history unless it leads to a pseudo-version.
func (a *attempt) latest(ctx context.Context) (version, error) {
	name, err := a.selectTagged(ctx, latestQuery)
	if err != nil {
		return version{}, err
	}
	if name != "" {
		return a.tagged(ctx, name)
	}
	head, err := a.moduleHead(ctx)
	if err != nil {
		return version{}, err
	}
	return a.queryBranch(ctx, latestQuery, head)
}

// selectTagged returns the tagged version that "latest" or a prefix such as v1.2 selects, or "" if there is none.
func (a *attempt) selectTagged(ctx context.Context, query string) (string, error) {
	versions, err := a.taggedVersions(ctx)
	if err != nil {
		return "", err
	}
	if query != latestQuery { // only the matching tags decide which of them are +incompatible versions
		matching, _, err := a.versionsAmong(ctx, a.listed.refs.WithPrefix(refs.Tags+a.module.TagName(query+".")))
		if err != nil || len(matching) == 0 {
			return "", err
		}
		versions = append(slices.DeleteFunc(versions, func(v string) bool { return strings.HasPrefix(v, query+".") }), matching...)
	}
	var failure error
	m := resolve.Module{Path: a.target.Path, Listed: versions, Read: func(name string, _ resolve.Files) []byte {
		v, err := a.tagged(ctx, name)
		if !isAbsent(err) {
			failure = cmp.Or(failure, err)
		}
		return v.root.GoMod
	}}
	selected := m.Match(query)
	return selected, failure
}

// zip builds the zip of v. 'go mod download' would reject a module that requires a newer Go.
func (a *attempt) zip(ctx context.Context, v version) (*upstream.Response, error) {
	release, err := a.acquireSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	files, err := modpack.FromCommit(ctx, a.target.Module(), a.objects, v.commit, v.root.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { _ = files.Close() }()
	return a.zipResponse(func(w io.Writer) error { return files.WriteZip(ctx, w) })
}

// zipResponse returns a response that reads what write has written to a temporary file.
func (d *Direct) zipResponse(write func(io.Writer) error) (*upstream.Response, error) {
	file, err := sysfile.CreateUnlinked(d.visitsDir(), "zip-*")
	if err != nil {
		return nil, fmt.Errorf("creating a temporary zip: %w", err)
	}
	var size int64
	if err = write(file); err == nil {
		size, err = file.Seek(0, io.SeekCurrent)
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err == nil && size > upstream.Limit(target.Zip) { // no go command could download it
		err = notFound("the module exceeds the go command's size limit of 500 MiB")
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return &upstream.Response{Body: file, Size: size, Source: source}, nil
}
