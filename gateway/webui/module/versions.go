package module

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	versionsPerPage = 50
	// maxListings limits the pages of the inventory that one request reads.
	maxListings = 20
)

// version is a version of the module and what is known about it.
type version struct {
	*ringmodv1.InventoryVersion

	Latest     bool
	Retraction *retraction
	Decision   policy.Decision
	Vulns      []vulndb.Match
	Change     *ringmodv1.AuditFinding // the open finding of the upstream audit, if any
}

func (v *version) module() module.Version {
	return module.Version{Path: v.GetModule(), Version: v.GetVersion()}
}

// RuleMessage returns the lines that the go command shows for the decision, if there are any.
func (v *version) RuleMessage() []string {
	return strings.FieldsFunc(v.Decision.Message(v.module()), func(r rune) bool { return r == '\n' })
}

// Storage describes what the cluster has of a version whose zip no node stores. Otherwise it is empty.
func (v *version) Storage() string {
	switch {
	case v.GetReplicas() > 0:
		return ""
	case v.GetArchived() && v.GetSize() > 0:
		return "Archive only"
	case v.GetCached() || v.GetArchived():
		return "go.mod only"
	default:
		return "Not cached"
	}
}

// find returns the view of the longest visible module that may contain loc, or nil if there is none.
// It also returns the coverage of the inventory.
func (h *Handler) find(ctx context.Context, loc location) (*view, *ringmodv1.Coverage, error) {
	paths := loc.candidates()
	if len(paths) == 0 {
		return nil, nil, nil
	}
	// Hidden modules are queried like absent ones, so that a failure does not distinguish them.
	req := &ringmodv1.ListVersionsRequest{Modules: paths, PageSize: catalog.MaxPageSize}
	who, byPath, covered := viewer.FromContext(ctx), map[string][]*version{}, coverage.New()
	for range maxListings {
		result, err := h.cfg.Inventory.ListVersions(ctx, req)
		if err != nil {
			return nil, nil, err
		}
		resp, pageCovered := result.Partial()
		coverage.Merge(covered, pageCovered)
		for _, each := range resp.GetVersions() {
			// A node may not have received a purge yet.
			if v := (&version{InventoryVersion: each}); who.CanRead(each.GetModule()) && h.cfg.Purged(v.module()) == nil {
				byPath[each.GetModule()] = append(byPath[each.GetModule()], v)
			}
		}
		req.PageToken = resp.GetNextPageToken()
		if req.GetPageToken() == "" {
			break
		}
	}
	covered.Partial = covered.GetPartial() || req.GetPageToken() != ""
	for _, path := range paths {
		if all := byPath[path]; len(all) > 0 {
			slices.Reverse(all)
			return &view{location: loc, Path: path, Name: loc.nameIn(path), Tab: loc.tab, All: all, Coverage: covered}, covered, nil
		}
	}
	return nil, covered, nil
}

// preferred returns the highest release that is eligible, or else the highest pre-release or
// pseudo-version, as the go command does. all is in descending order. The result may be nil.
func preferred(all []*version, eligible func(*version) bool) *version {
	var best *version
	for _, v := range all {
		if eligible(v) && (best == nil || resolve.Stability(v.GetVersion()) > resolve.Stability(best.GetVersion())) {
			best = v
		}
	}
	return best
}
