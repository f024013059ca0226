package direct

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/node/direct/internal/clone"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

// uniqueDigits is the length from which a hash prefix is taken to name one commit, as in a pseudo-version.
const uniqueDigits = 12

// movedError reports that the host did not send a commit that it had listed. The ref has moved since, or a replica lags.
type movedError struct {
	name string
	tips clone.Tips // what it sent instead
}

func (e *movedError) Error() string {
	return "the host did not send the commit that it had listed for " + e.name
}

// fetchHistory makes the clone, which must be open, have all commits that the refs reach.
func (a *attempt) fetchHistory(ctx context.Context, wanted refs.Listing) error {
	missing, err := a.clone.Incomplete(ctx, a.objects, wanted)
	if err != nil || len(missing) == 0 {
		return err
	}
	var tips clone.Tips
	err = a.awaitHost(ctx, func() (err error) {
		tips, err = a.clone.FetchHistory(ctx, a.remote(), missing)
		return err
	})
	if err != nil {
		return err
	}
	if missing, err = a.clone.Incomplete(ctx, a.objects, missing); err != nil || len(missing) == 0 {
		return err
	}
	return &movedError{missing[0].Name, tips}
}

// findCommit returns the commit whose hash has a prefix, and fetches history until it appears.
// The commit must be reachable from a ref: the clone may have others, but a new clone would not.
func (a *attempt) findCommit(ctx context.Context, prefix string) (refs.Ref, error) {
	if err := a.openListed(ctx); err != nil {
		return refs.Ref{}, err
	}
	all := a.listed.refs
	// Most tags are on a branch, so there is no need to name thousands of them to the host.
	steps := []refs.Listing{nil, all.Mainline(), all.WithPrefix(refs.Branches), all.WithPrefix(refs.Tags)}
	if len(prefix) < uniqueDigits { // any ref could make it ambiguous
		steps = steps[2:]
	}
	var matches, sentTips []string
	var unsearched error
	for _, step := range steps {
		err := a.fetchHistory(ctx, step)
		if moved, ok := errors.AsType[*movedError](err); ok {
			unsearched, sentTips = err, slices.AppendSeq(sentTips, maps.Values(moved.tips))
		} else if err != nil {
			return refs.Ref{}, err
		}
		if matches, err = a.searchHistory(ctx, prefix, sentTips); err != nil {
			return refs.Ref{}, err
		}
		if len(matches) > 0 && len(prefix) >= uniqueDigits {
			break
		}
	}
	switch {
	case len(matches) == 1:
		return refs.Ref{Object: matches[0], Commit: matches[0]}, nil
	case len(matches) > 1:
		return refs.Ref{}, notFound("ambiguous revision " + prefix)
	case unsearched != nil:
		return refs.Ref{}, unsearched
	}
	head, err := a.head(ctx) // it may be on no branch
	if cacheapi.ReasonOf(err).Absent() || (err == nil && !strings.HasPrefix(head.Commit, prefix)) {
		err = notFound("unknown revision " + prefix)
	}
	return head, err
}

// searchHistory returns the commits with a prefix that are reached by tips, or by the listed refs whose history the clone has.
func (a *attempt) searchHistory(ctx context.Context, prefix string, tips []string) (matches []string, _ error) {
	missing, err := a.clone.Incomplete(ctx, a.objects, a.listed.refs)
	if err != nil {
		return nil, err
	}
	skipped := missing.ByName()
	complete := refs.Listing(sliceutil.Filter(a.listed.refs, func(r refs.Ref) bool { return skipped[r.Name] == "" }))
	err = a.objects.Ancestors(ctx, append(complete.Commits(), tips...), func(hash string) {
		if strings.HasPrefix(hash, prefix) {
			matches = append(matches, hash)
		}
	})
	return matches, err
}
