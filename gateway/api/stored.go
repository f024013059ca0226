package api

import (
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// StoredVersions lists the versions of modules in the cluster's inventory. If a version may be
// missing, it returns the others together with an error.
func (c *Client) StoredVersions(ctx context.Context, view func() *ring.View, paths []string) (versions []module.Version, _ error) {
	ctx = viewer.NewContext(ctx, viewer.Unrestricted()) // no client sees the result
	req, covered := &ringmodv1.ListVersionsRequest{Modules: paths, PageSize: 1000}, coverage.New()
	for {
		result, err := c.ListVersions(ctx, req)
		if err != nil {
			return versions, err
		}
		page, part := result.Partial()
		coverage.Merge(covered, part)
		for _, v := range page.GetVersions() {
			versions = append(versions, module.Version{Path: v.GetModule(), Version: v.GetVersion()})
		}
		req.PageToken = page.GetNextPageToken()
		if req.GetPageToken() == "" {
			break
		}
	}
	if mayHideVersions(view(), covered.GetGaps()) {
		return versions, coverage.Check(covered)
	}
	return versions, nil
}

// mayHideVersions reports whether gaps can keep a stored version out of a listing. Gaps about
// members can do so only if they cover all replicas of a partition in some region.
func mayHideVersions(view *ring.View, gaps []*ringmodv1.Gap) bool {
	missing := map[string]bool{}
	for _, g := range gaps {
		switch g.GetReason() {
		case ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS:
		case ringmodv1.GapReason_GAP_REASON_UNREACHABLE, ringmodv1.GapReason_GAP_REASON_OLD_RELEASE, ringmodv1.GapReason_GAP_REASON_INDEX:
			if g.GetMember() == "" || view == nil {
				return true
			}
			missing[g.GetMember()] = true
		default:
			return true
		}
	}
	return peersync.LacksReplicas(view, func(m ring.Member) bool { return !missing[m.ID] })
}
