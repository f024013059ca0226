package direct

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

// hashPrefix matches what the go command takes for an abbreviated commit hash.
var hashPrefix = regexp.MustCompile(`^[0-9a-f]{7,64}$`)

const latestQuery = "latest"

// query resolves a branch, a commit hash, or a tag or version that is not canonical.
func (a *attempt) query(ctx context.Context, query string) (version, error) {
	if query == module.CanonicalVersion(query) { // its major version does not fit the path
		return a.findListed(ctx, query, a.queryVersion)
	}
	if err := a.list(ctx, !a.options.VCS.IsEarly); err != nil {
		return version{}, err
	}
	switch ref, isNamed := a.listed.refs.Named(query); {
	case resolve.IsRange(query):
		name, err := a.selectTagged(ctx, query)
		if err != nil || name == "" {
			return version{}, cmp.Or(err, notFound("no matching versions for query "+strconv.Quote(query)))
		}
		return a.tagged(ctx, name)
	case semver.IsValid(query): // it has build metadata, which its tag may lack
		if v, err := a.queryVersion(ctx, query); !isAbsent(err) {
			return v, err
		}
		return a.queryVersion(ctx, module.CanonicalVersion(query))
	case isNamed:
		return a.queryBranch(ctx, query, ref)
	case query == refs.Head:
		head, err := a.head(ctx)
		if err != nil {
			return version{}, err
		}
		return a.queryBranch(ctx, query, head)
	}
	return a.queryHash(ctx, query, "")
}

// queryVersion resolves a query that is a full semantic version.
func (a *attempt) queryVersion(ctx context.Context, query string) (version, error) {
	if prefix, err := module.PseudoVersionRev(query); err == nil {
		return a.queryHash(ctx, prefix, query)
	}
	ref, ok := a.listed.refs.Named(a.module.TagName(query))
	if !ok {
		return version{}, notFound("unknown revision " + a.module.TagName(query))
	}
	return a.queryBranch(ctx, query, ref)
}

// pseudoVersion validates a pseudo-version.
func (a *attempt) pseudoVersion(ctx context.Context, name string) (version, error) {
	prefix, err := module.PseudoVersionRev(name)
	if err != nil {
		return version{}, notFound(err.Error())
	}
	v, err := a.queryHash(ctx, prefix, name)
	if err == nil && v.Version != name {
		err = notFound("the canonical version is " + v.Version)
	}
	return v, err
}

// queryHash resolves a query about the commit whose hash has a prefix. An empty query stands for that commit.
func (a *attempt) queryHash(ctx context.Context, prefix, query string) (version, error) {
	if !hashPrefix.MatchString(prefix) {
		return version{}, notFound("unknown revision " + prefix)
	}
	if ref, ok := a.listed.refs.At(prefix); ok {
		v, err := a.queryRef(ctx, cmp.Or(query, ref.Commit), ref)
		if _, moved := errors.AsType[*movedError](err); !moved {
			return v, err
		}
	}
	ref, err := a.findCommit(ctx, prefix)
	if err != nil {
		return version{}, err
	}
	return a.queryRef(ctx, cmp.Or(query, ref.Commit), ref)
}

// queryBranch is like queryRef. If ref is a branch that has moved since the listing, it uses the commit that
// the host sends, as the go command does.
func (a *attempt) queryBranch(ctx context.Context, query string, ref refs.Ref) (version, error) {
	v, err := a.queryRef(ctx, query, ref)
	if moved, ok := errors.AsType[*movedError](err); ok && moved.tips[ref.Name] != "" {
		ref.Object, ref.Commit = moved.tips[ref.Name], moved.tips[ref.Name]
		return a.queryRef(ctx, query, ref)
	}
	return v, err
}

// queryRef resolves a query about the commit of a ref, which has no name if it was found in the history.
// The history matters only for the base of a pseudo-version.
func (a *attempt) queryRef(ctx context.Context, query string, ref refs.Ref) (version, error) {
	tags := a.module.Tags(a.listed.refs)
	base, _ := module.PseudoVersionBase(query)
	isPseudo := module.IsPseudoVersion(query)
	if len(tags) == 0 || (isPseudo && base == "") {
		return a.queryCommit(ctx, query, ref, false)
	}
	mayBeTagged := semver.IsValid(query) || slices.Contains(tags.Commits(), ref.Commit)
	if mayBeTagged && !isPseudo && query != latestQuery {
		if v, err := a.queryCommit(ctx, query, ref, false); err != nil || !module.IsPseudoVersion(v.Version) {
			return v, err
		}
	}
	if err := a.open(ctx, ref.Commit); err != nil {
		return version{}, err
	}
	if !a.clone.HasAnyHistory() { // the first history is costly, and the commit may lack the module
		if _, err := a.snapshotOf(ctx, ref); err != nil {
			return version{}, err
		}
	}
	if err := a.fetchHistory(ctx, refs.Listing{ref}); err != nil {
		return version{}, err
	}
	return a.queryCommit(ctx, query, ref, true)
}

// queryCommit passes a query to the go command, with the tags that can affect the result: those that
// decidingTags returns, those of the commit, and optionally those of its history, which the clone must then have.
func (a *attempt) queryCommit(ctx context.Context, query string, ref refs.Ref, withHistory bool) (version, error) {
	if _, err := a.snapshotOf(ctx, ref); err != nil {
		return version{}, err
	}
	deciding, err := a.decidingTags(ctx, query)
	if err != nil {
		return version{}, err
	}
	q, tagsAt := goQuery{text: query, commit: ref.Commit, refs: slices.Clone(deciding)}, map[string]refs.Listing{}
	if ref.Name != "" {
		q.refs = append(q.refs, ref)
	}
	for _, tag := range a.module.Tags(a.listed.refs) {
		tagsAt[tag.Commit] = append(tagsAt[tag.Commit], tag)
	}
	q.shallow = deciding.Commits()
	if !withHistory {
		q.refs, q.shallow = append(q.refs, tagsAt[ref.Commit]...), append(q.shallow, ref.Commit)
		return a.askGo(ctx, q)
	}
	err = a.objects.Ancestors(ctx, []string{ref.Commit}, func(hash string) {
		q.refs = append(q.refs, tagsAt[hash]...)
		q.shallow = slices.DeleteFunc(q.shallow, func(other string) bool { return other == hash })
	})
	if err != nil {
		return version{}, err
	}
	return a.askGo(ctx, q)
}

// decidingTags fetches the tags that affect a query wherever they are: the one whose go.mod declares the
// retractions and, for "latest", those that determine the version list.
func (a *attempt) decidingTags(ctx context.Context, query string) (tags refs.Listing, err error) {
	if query == module.CanonicalVersion(query) { // it resolves even if it is retracted
		return nil, nil
	}
	if query == latestQuery {
		if _, tags, err = a.versionsAmong(ctx, a.listed.refs); err != nil {
			return nil, err
		}
	}
	compatible, _ := a.module.Versions(a.listed.refs, func(string) (bool, error) { return true, nil })
	if len(compatible) == 0 {
		return tags, nil
	}
	tag, err := a.tagOf(slices.MaxFunc(compatible, resolve.CompareLatest))
	if err == nil {
		_, err = a.commitOf(ctx, tag)
	}
	if isAbsent(err) { // it names a tree or file
		return tags, nil
	}
	return append(tags, tag), err
}
