package module

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// history returns sentences about who purged, published or imported a version, newest first. Only admins get any.
func (h *Handler) history(ctx context.Context, m module.Version) []string {
	if v := viewer.FromContext(ctx); h.cfg.History == nil || !v.Admin || !v.CanRead(m.Path) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	resp, err := h.cfg.History(ctx, changelog.OfModule(m.String()))
	if err != nil {
		return []string{"The list of changes is unavailable."}
	}
	return sliceutil.Map(resp.GetChanges(), func(c *ringmodv1.Change) string { return changelog.Summarize(c, m.String()) })
}

// loadRuleChange sets who added the rule that denies the current version. Rules can name any module, so few viewers see that.
func (h *Handler) loadRuleChange(ctx context.Context, v *view) {
	isDenied := v.Current != nil && v.Current.Decision.Denied && v.Current.Decision.Line > 0
	if !isDenied || h.cfg.History == nil || !viewer.FromContext(ctx).SeesCauses() {
		return
	}
	resp, err := h.cfg.History(ctx, changelog.OfRules(v.Path))
	v.RuleChange = cmp.Or(changelog.SummarizeRule(resp.GetChanges(), v.Current.Decision.Rule), "No record shows who added this rule.")
	if err != nil {
		v.RuleChange = "The list of changes is unavailable."
	}
}
