package module

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxAuthorities is the number of versions whose go.mod file is tried for retractions. Of some
// versions, only the .info file is cached.
const maxAuthorities = 3

// load completes a view that has only its module and versions.
func (h *Handler) load(ctx context.Context, v *view) {
	stored := sliceutil.Filter(v.All, func(each *version) bool { return each.GetReplicas() > 0 })
	h.lookUp(ctx,
		func(ctx context.Context) { h.loadRetractions(ctx, v) },
		func(ctx context.Context) { h.loadLatest(ctx, v) },
		func(ctx context.Context) { h.loadDecisions(ctx, v, stored[:min(len(stored), versionsPerPage)]) })
	h.selectVersion(ctx, v)
	var shown []*version
	if v.Tab == tabVersions {
		first := max(v.Page()-1, 0) * versionsPerPage
		v.Rows = v.All[first:min(first+versionsPerPage, len(v.All))]
		shown = slices.Clone(v.Rows)
	}
	if v.Current != nil && !slices.Contains(shown, v.Current) {
		shown = append(shown, v.Current)
	}

	// The results that guard content fail closed.
	v.RulesFailed = true
	statErr := context.Canceled
	lookups := []func(context.Context){
		func(ctx context.Context) { h.loadDecisions(ctx, v, shown) },
		func(ctx context.Context) { h.loadChanges(ctx, v, shown) },
		func(ctx context.Context) { h.loadDatabase(ctx, v) },
	}
	if v.Current != nil && v.Current.GetCached() {
		lookups = append(lookups, func(ctx context.Context) { v.GoMod, _ = h.goMod(ctx, v.Current.module()) }) // the page says if it is nil
	}
	hasContent := v.Tab == tabDocs || v.Tab == tabSource
	if hasContent && v.Current.GetReplicas() > 0 {
		lookups = append(lookups, func(ctx context.Context) { statErr = h.loadZip(ctx, v) })
	}
	if v.Current != nil && v.Current.GetReplicas() > 0 && h.cfg.Licenses != nil {
		lookups = append(lookups, func(ctx context.Context) { h.loadLicenses(ctx, v) })
	}
	if isOverview := v.Tab == tabDocs && v.Name == ""; isOverview || v.Current == nil || v.Current.Purge != nil {
		lookups = append(lookups, func(ctx context.Context) {
			v.History = h.history(ctx, module.Version{Path: v.Path, Version: v.Version})
		})
	}
	if v.Tab == tabUsers {
		lookups = append(lookups, func(ctx context.Context) { h.loadUses(ctx, v) })
	}
	h.lookUp(ctx, lookups...)

	h.lookUp(ctx, func(ctx context.Context) { h.loadRuleChange(ctx, v) }, func(ctx context.Context) { h.loadRefusedRequirements(ctx, v) })
	coverage.Merge(v.Coverage, coverage.ForViewer(viewer.FromContext(ctx).SeesCauses(), v.Database.Gaps()...))
	for _, each := range shown {
		each.Vulns = v.Database.Affecting(v.Path, each.GetVersion())
	}
	if hasContent {
		h.loadContent(ctx, v, statErr)
	}
}

// lookUp runs lookups concurrently, each with a time limit. They must set different fields.
func (h *Handler) lookUp(ctx context.Context, lookups ...func(context.Context)) {
	work.Each(ctx, len(lookups), lookups, func(lookup func(context.Context)) {
		defer work.Recover(ctx, h.cfg.Logger, "loading a module page", nil)
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		lookup(ctx)
	})
}

// loadRetractions applies the go.mod file of the highest cached version, as the go command does
// with that of the latest.
func (h *Handler) loadRetractions(ctx context.Context, v *view) {
	var tried []*version
	for range maxAuthorities {
		authority := preferred(v.All, func(each *version) bool {
			return each.GetCached() && !strings.HasSuffix(each.GetVersion(), "+incompatible") && !slices.Contains(tried, each)
		})
		if authority == nil {
			return
		}
		if g, err := h.goMod(ctx, authority.module()); err == nil {
			v.Authority, v.Deprecated = authority.GetVersion(), g.Deprecated
			for _, each := range v.All {
				each.Retraction = g.retraction(each.GetVersion())
			}
			return
		}
		tried = append(tried, authority)
	}
}

// selectVersion sets the newest and the current version. If the requested version is neither in the
// inventory nor refused, the page lists the others.
func (h *Handler) selectVersion(ctx context.Context, v *view) {
	isOffered := func(each *version) bool { return each.Retraction == nil && !each.Decision.Denied }
	readable := func(wanted func(*version) bool) *version {
		return preferred(v.All, func(each *version) bool { return each.GetReplicas() > 0 && wanted(each) })
	}
	v.Newest = cmp.Or(readable(isOffered), preferred(v.All, isOffered))
	if v.Tab != tabDocs && v.Tab != tabSource && v.Tab != tabVersions {
		v.Name = ""
	}
	if v.Version = v.location.version; v.Version == "" && len(v.All) > 0 {
		required := readable(func(each *version) bool { return each.GetVersion() == v.location.prefer })
		latest := readable(func(each *version) bool { return each.Latest })
		v.Current = cmp.Or(required, latest, v.Newest, preferred(v.All, func(*version) bool { return true }), v.All[0])
		v.Version = v.Current.GetVersion()
		return
	}
	requested := module.Version{Path: v.Path, Version: v.Version}
	if i := slices.IndexFunc(v.All, func(each *version) bool { return each.GetVersion() == v.Version }); i >= 0 {
		v.Current = v.All[i]
	} else if h.cfg.Refusals.Check(ctx, requested) != nil {
		v.Current = h.unstored(requested)
	} else {
		v.Tab, v.Name = tabVersions, ""
		v.Notice = &notice{
			status: http.StatusNotFound, Title: "This version is not cached", Command: "go mod download " + v.Path + "@" + cmp.Or(v.Version, "latest"),
			Text: "A version appears here after its first download through this proxy.",
		}
	}
}

func (h *Handler) loadRefusedRequirements(ctx context.Context, v *view) {
	if v.Tab == tabRequirements && v.GoMod != nil {
		v.refused = h.cfg.Refusals.CheckAll(ctx, sliceutil.Map(v.GoMod.Requires, func(r requirement) module.Version { return r.Version }))
	}
}

func (h *Handler) loadDecisions(ctx context.Context, v *view, shown []*version) {
	shown = sliceutil.Filter(shown, func(each *version) bool { return each.Purge == nil })
	names, stored := make([]string, len(shown)), map[string]bool{}
	for i, each := range shown {
		names[i], stored[each.GetVersion()] = each.GetVersion(), each.GetReplicas() > 0
	}
	licenses := &engine.LicenseCheck{Peek: true, Select: func(version string) bool { return stored[version] }}
	decisions, err := h.cfg.Refusals.Decide(ctx, engine.Query{Path: v.Path, Versions: names, CachedOnly: true, Licenses: licenses})
	v.RulesFailed = err != nil
	for i, d := range decisions {
		if d.LicensesUnknown() {
			v.RulesFailed = v.RulesFailed || d.Denied
		} else {
			shown[i].Decision = d
		}
	}
}

func (h *Handler) loadLicenses(ctx context.Context, v *view) {
	resp, err := h.cfg.Licenses(ctx, policy.LicenseQuery{Path: v.Path, Version: v.Version, CachedOnly: true, Peek: true})
	v.Licenses = resp.GetLicenses()
	if err != nil {
		v.Licenses = licensescan.Failure("no node that stores the zip could examine it")
	}
}

func (h *Handler) loadDatabase(ctx context.Context, v *view) {
	var err error
	if v.Database, err = h.cfg.VulnDB(ctx); err == nil || v.Tab != tabVulnerabilities {
		return
	}
	v.Notice = &notice{Title: "This version has not been checked", Text: page.Sentence(err.Error())}
	if errors.Is(err, vulndb.ErrNotLoaded) {
		v.Notice.Text = "The vulnerability database is not loaded, and viewing a page does not load it. " +
			"Run this command to load it. An offline cluster needs a bundle from 'ringmod export --with-vulndb'."
		v.Notice.Command = "ringmod vuln"
	}
}

func (h *Handler) loadZip(ctx context.Context, v *view) error {
	t, err := target.ForVersion(v.Current.module(), target.Zip)
	if err == nil {
		v.Zip, err = h.cfg.Store.Stat(ctx, t)
	}
	return err
}

func (h *Handler) loadUses(ctx context.Context, v *view) {
	req := &ringmodv1.UsesRequest{Module: v.Path, Version: v.UsedVersion(), AllVersions: v.location.older, PageToken: v.location.token}
	result, err := h.cfg.Inventory.Uses(ctx, req)
	var covered *ringmodv1.Coverage
	v.Uses, covered = result.Partial()
	coverage.Merge(v.Coverage, covered)
	used := sliceutil.Map(v.Uses.GetReaders(), func(r *ringmodv1.VersionReader) module.Version {
		return module.Version{Path: v.Path, Version: r.GetVersion()}
	})
	for _, r := range v.Uses.GetRequirements() {
		used = append(used, module.Version{Path: r.GetBy().GetPath(), Version: r.GetBy().GetVersion()}, module.Version{Path: v.Path, Version: r.GetRequires().GetVersion()})
	}
	v.refused = h.cfg.Refusals.CheckAll(ctx, sliceutil.Unique(used))
	if err != nil {
		v.Notice = &notice{status: http.StatusServiceUnavailable, Title: "The users cannot be listed", Text: page.Sentence(status.Convert(err).Message())}
		if status.Code(err) == codes.InvalidArgument {
			v.Notice.status = http.StatusBadRequest
		}
	}
}
