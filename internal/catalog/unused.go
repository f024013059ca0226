package catalog

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Unused returns the patterns of a parsed list that match no version in use, so that a query with
// the given findings checked nothing for them. It also reports whether that applies to the whole
// list. An empty list stands for "*". If gaps leave the answer open, Unused adds them to covered
// and returns no patterns.
func Unused(list string, findings []*ringmodv1.VulnFinding, covered *ringmodv1.Coverage,
	versions func(*ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error),
) (unused []string, all bool, err error) {
	given := strings.Split(cmp.Or(list, "*"), ",")
	unused = slices.Clone(given)
	use := func(path string) {
		for _, p := range given {
			if module.MatchPrefixPatterns(p, path) { // parsing turns a pattern that ends in .git into two
				unused = slices.DeleteFunc(unused, func(other string) bool { return strings.TrimSuffix(other, ".git") == strings.TrimSuffix(p, ".git") })
			}
		}
	}
	for _, f := range findings {
		use(f.GetModule())
	}
	listed := coverage.New()
	for token := ""; len(unused) > 0; {
		p, err := versions(&ringmodv1.ListVersionsRequest{Pattern: strings.Join(unused, ","), InUse: true, PageSize: 1, PageToken: token})
		if err != nil {
			return nil, false, err
		}
		for _, v := range p.GetVersions() {
			use(v.GetModule())
		}
		coverage.Merge(listed, p.GetCoverage())
		if p.GetNextPageToken() == "" || p.GetNextPageToken() == token {
			break
		}
		token = p.GetNextPageToken()
	}
	if len(unused) > 0 && listed.GetPartial() {
		coverage.Merge(covered, listed)
		return nil, false, nil
	}
	return unused, len(unused) == len(given), nil
}
