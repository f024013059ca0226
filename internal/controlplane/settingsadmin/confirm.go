package settingsadmin

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/controlplane/checkin"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const unconfirmed = ringmodv1.SettingsResult_SETTINGS_RESULT_UNSPECIFIED

// goal is what each member must have.
type goal struct {
	content *ringmodv1.SettingsRevision
	key     uint64 // 0 for any
}

// judge returns the result of a member with the given summary, which is nil for an older release.
func (g goal) judge(history revisions.History, has *ringmodv1.SettingsSummary) ringmodv1.SettingsResult {
	heads := history.Heads()
	held := sliceutil.Filter(heads, func(r *ringmodv1.SettingsRevision) bool { return slices.Contains(has.GetCurrent(), r.GetId()) })
	lacksRevision := len(held) == 0 && len(heads) > 0
	lacksKey := g.key != 0 && !slices.Contains(has.GetKeys(), g.key)
	hasOther := len(has.GetCurrent()) > 1 || (len(held) > 0 && !revisions.SameContent(held[0], g.content))
	overrides := (has.GetOwnTokens() && g.content.GetTokens() != "") || (has.GetOwnRules() && g.content.GetRules() != "")
	switch {
	case has == nil:
		return ringmodv1.SettingsResult_SETTINGS_RESULT_OLD_RELEASE
	case lacksRevision || lacksKey:
		return unconfirmed
	case hasOther:
		return ringmodv1.SettingsResult_SETTINGS_RESULT_CONFLICT
	case has.GetError() != "":
		return ringmodv1.SettingsResult_SETTINGS_RESULT_FAILED
	case overrides && has.GetIntended():
		return ringmodv1.SettingsResult_SETTINGS_RESULT_INTENDED
	case overrides:
		return ringmodv1.SettingsResult_SETTINGS_RESULT_OWN_FILE
	}
	return ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED
}

// confirm sends the settings to all nodes, and waits for the gateways. It also returns the stopped ones that lack them.
func (s *Service) confirm(ctx context.Context, want goal) (members []*ringmodv1.SettingsMember, stopped []string) {
	judge := func(id string, gateway bool, has *ringmodv1.SettingsSummary) *ringmodv1.SettingsMember {
		return &ringmodv1.SettingsMember{Id: id, Gateway: gateway, Result: want.judge(s.Node.History(), has), Error: has.GetError()}
	}
	c := &checkin.Confirmation{SilentNodes: s.missingNodes()}
	for _, r := range append(s.Node.ExchangeAll(ctx), revisions.Result{ID: s.Self, Summary: s.Node.SavedSummary(ctx)}) {
		if r.Err != nil && status.Code(r.Err) != codes.Unimplemented {
			c.SilentNodes = append(c.SilentNodes, r.ID)
			continue
		}
		c.Nodes = append(c.Nodes, r.ID)
		members = append(members, judge(r.ID, false, r.Summary))
	}
	results := make(map[uint64]*ringmodv1.SettingsMember)
	s.Gateways.Confirm(ctx, c, func(g *ringmodv1.GatewayRun) bool {
		if g.GetSettings() == nil { // the record may come from an older node
			return false
		}
		results[g.GetBootId()] = judge(g.GetId(), true, g.GetSettings())
		return results[g.GetBootId()].GetResult() != unconfirmed
	})
	for _, g := range c.Runs {
		members = append(members, cmp.Or(results[g.GetBootId()], judge(g.GetId(), true, nil)))
	}
	for _, id := range c.SilentGateways {
		if !slices.ContainsFunc(c.Runs, func(g *ringmodv1.GatewayRun) bool { return g.GetId() == id }) {
			members = append(members, &ringmodv1.SettingsMember{Id: id, Gateway: true})
		}
	}
	for _, id := range sliceutil.Unique(c.SilentNodes) {
		members = append(members, &ringmodv1.SettingsMember{Id: id})
	}
	slices.SortStableFunc(members, func(a, b *ringmodv1.SettingsMember) int { return cmp.Compare(a.GetId(), b.GetId()) })
	for _, g := range c.Stopped {
		if want.judge(s.Node.History(), g.GetSettings()) == unconfirmed {
			stopped = append(stopped, g.GetId())
		}
	}
	return members, sliceutil.Unique(stopped)
}
