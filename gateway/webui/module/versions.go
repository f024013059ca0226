package module

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/internal/auth/viewer"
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
	listingSize = 1000
)

// version is a version of the module and what is known about it.
type version struct {
	*ringmodv1.InventoryVersion

	Latest bool
	// Purge is set if the version is purged. If the whole module is, the version may be empty.
	Purge      *refusal.Refusal
	Retraction *retraction
	Decision   policy.Decision
	Vulns      []vulndb.Match
	Change     *ringmodv1.AuditFinding // the open finding of the upstream audit, if any
}

func (v *version) module() module.Version {
	return module.Version{Path: v.GetModule(), Version: v.GetVersion()}
}

// unstored returns a version of which the cluster has no files.
func (h *Handler) unstored(m module.Version) *version {
	return &version{InventoryVersion: &ringmodv1.InventoryVersion{Module: m.Path, Version: m.Version}, Purge: h.cfg.Refusals.Purge(m)}
}

// IsRefused reports whether the gateway refuses the version.
func (v *version) IsRefused() bool { return v.Purge != nil || v.Decision.Denied }

// RuleMessage returns the lines that the go command shows for the decision, if there are any.
func (v *version) RuleMessage() []string {
	return strings.FieldsFunc(v.Decision.Message(v.module()), func(r rune) bool { return r == '\n' })
}

// Storage describes what the cluster has of a version whose zip no node stores. Otherwise it is empty.
func (v *version) Storage() string {
	switch {
	case v.GetReplicas() > 0 || v.Purge != nil:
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
	req := &ringmodv1.ListVersionsRequest{Modules: paths, PageSize: listingSize}
	who, byPath, covered := viewer.FromContext(ctx), map[string][]*version{}, coverage.New()
	for range maxListings {
		result, err := h.cfg.Inventory.ListVersions(ctx, req)
		if err != nil {
			return nil, nil, err
		}
		resp, pageCovered := result.Partial()
		coverage.Merge(covered, pageCovered)
		for _, each := range resp.GetVersions() {
			v := &version{InventoryVersion: each}
			if h.cfg.Refusals.Purge(v.module()) != nil { // a node has not received the purge yet
				v = h.unstored(v.module())
			}
			byPath[each.GetModule()] = append(byPath[each.GetModule()], v)
		}
		req.PageToken = resp.GetNextPageToken()
		if req.GetPageToken() == "" {
			break
		}
	}
	covered.Partial = covered.GetPartial() || req.GetPageToken() != ""
	for _, m := range h.cfg.Refusals.Purges.Named() {
		if slices.Contains(paths, m.Path) {
			byPath[m.Path] = append(byPath[m.Path], h.unstored(m))
		}
	}
	requested := module.Version{Path: loc.path, Version: loc.version}
	for _, path := range paths {
		if all := byPath[path]; len(all) > 0 && who.CanRead(path) {
			slices.SortStableFunc(all, func(a, b *version) int { return resolve.Compare(b.GetVersion(), a.GetVersion()) })
			all = slices.CompactFunc(all, func(a, b *version) bool { return a.GetVersion() == b.GetVersion() })
			return &view{location: loc, Path: path, Name: loc.nameIn(path), Tab: loc.tab, All: all, Coverage: covered}, covered, nil
		}
	}
	if paths[0] == loc.path && h.cfg.Refusals.Check(ctx, requested) != nil {
		return &view{location: loc, Path: loc.path, Name: loc.name, Tab: loc.tab, Coverage: covered}, covered, nil
	}
	return nil, covered, nil
}

// preferred returns the highest release that is eligible and not purged, or else the highest pre-release or
// pseudo-version, as the go command does. all is in descending order. The result may be nil.
func preferred(all []*version, eligible func(*version) bool) *version {
	var best *version
	for _, v := range all {
		if v.Purge == nil && eligible(v) && (best == nil || resolve.Stability(v.GetVersion()) > resolve.Stability(best.GetVersion())) {
			best = v
		}
	}
	return best
}
