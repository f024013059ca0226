package settingsadmin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	roundTime  = 10 * time.Second // the most that a round takes with unresponsive members
	roundPause = 100 * time.Millisecond
)

// outcome is what one round has learned about the members.
type outcome struct {
	members         []*ringmodv1.SettingsMember
	stopped, silent []*ringmodv1.GatewayRun // the gateways that lack the change, but need not confirm it
	reports         *ringmodv1.StatusResponse
	// pending is set if all nodes have responded, and some results may improve without an operator.
	pending bool
}

// confirm sends the settings to all nodes, and waits until each gateway has them or its own have expired.
func (s *Service) confirm(ctx context.Context, want goal, resp *ringmodv1.ApplySettingsResponse) {
	lastRound := time.Now().Add(presence.ExpiresAfter + roundTime)
	if deadline, ok := ctx.Deadline(); ok && deadline.Add(-roundTime).Before(lastRound) {
		lastRound = deadline.Add(-roundTime)
	}
	o := s.round(ctx, want)
	if want.replacesLost {
		resp.Warnings = append(resp.Warnings, "The nodes had lost the settings, and may have lost track of members too. "+
			"Check that all nodes and gateways are listed, because one that is cut off may still accept revoked tokens.")
	}
	needed, available := s.unknownConfirmations(want, o), max(time.Until(lastRound), 0)
	if needed > available {
		resp.Warnings = append(resp.Warnings, "The nodes have only just started, and --timeout is too short to wait for gateways that they do not know. "+
			"One that is cut off may accept revoked tokens for up to "+textfmt.Duration((needed-available).Truncate(time.Second)+time.Second)+" more.")
	}
	if wait := min(needed, available); wait > 0 && work.Sleep(ctx, wait) == nil {
		o = s.round(ctx, want) // with the gateways that have returned
	}
	for o.pending && time.Now().Before(lastRound) && work.Sleep(ctx, roundPause) == nil {
		o = s.round(ctx, want)
	}
	resp.Members, resp.StoppedGateways, resp.SilentGateways = o.members, idsOf(o.stopped), idsOf(o.silent)
	if waiting := presence.RunningGateways(o.reports, want.leavesWaiting); len(waiting) > 0 {
		resp.Warnings = append(resp.Warnings, "No module is served by "+textfmt.List(waiting)+" until you apply each file whose flag is set to 'cluster' there.")
	}
}

// unknownConfirmations returns how much longer a gateway that no node knows could serve private modules.
func (s *Service) unknownConfirmations(want goal, o outcome) time.Duration {
	protectsModules := want.content.GetTokens() != "" && s.Private.Patterns() != ""
	mayHaveUnknownGateways := want.mayBeRebuilt && !s.Standalone
	if want.replacesLost || (protectsModules && mayHaveUnknownGateways) {
		return presence.ExpiresAfter - presence.ShortestUptime(o.reports)
	}
	return 0
}

func idsOf(runs []*ringmodv1.GatewayRun) []string {
	return sliceutil.Unique(sliceutil.Map(runs, (*ringmodv1.GatewayRun).GetId))
}

func (s *Service) round(ctx context.Context, want goal) (o outcome) {
	c := &presence.Confirmation{}
	for _, r := range append(s.Node.ExchangeAll(ctx), revisions.Result{ID: s.Self, Summary: s.Node.SavedSummary(ctx)}) {
		if r.Err != nil {
			c.SilentNodes = append(c.SilentNodes, r.ID)
			continue
		}
		c.Nodes = append(c.Nodes, r.ID)
		o.members = append(o.members, s.judge(want, r.ID, false, r.Summary))
		o.pending = o.pending || hasUnknown(s.Node.History(), r.Summary) // from a concurrent command
	}
	s.confirmGateways(ctx, want, c, &o)
	for _, m := range c.Removed {
		o.add(removedMember(m))
	}
	for _, id := range c.SilentNodes {
		o.add(&ringmodv1.SettingsMember{Id: id})
	}
	o.pending = o.pending && len(c.Removed) == 0 && len(c.SilentNodes) == 0
	slices.SortStableFunc(o.members, func(a, b *ringmodv1.SettingsMember) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return o
}

// confirmGateways adds the gateways to c and o.
func (s *Service) confirmGateways(ctx context.Context, want goal, c *presence.Confirmation, o *outcome) {
	results := make(map[uint64]*ringmodv1.SettingsMember)
	s.Presence.ConfirmSettings(ctx, c, want.content.GetTokens() != "", func(g *ringmodv1.GatewayRun) bool {
		result := s.judge(want, g.GetId(), true, g.GetSettings())
		results[g.GetBootId()] = result
		return result.GetResult() != unconfirmed && !hasUnknown(s.Node.History(), g.GetSettings())
	})
	for _, g := range c.Runs {
		result := cmp.Or(results[g.GetBootId()], s.judge(want, g.GetId(), true, nil))
		o.members = append(o.members, result)
		o.pending = o.pending || (result.GetResult() == unconfirmed && g.GetSettings().GetExpires() && !want.onlyGrants)
	}
	for _, id := range c.SilentGateways {
		o.add(&ringmodv1.SettingsMember{Id: id, Gateway: true})
	}
	lacksChange := func(g *ringmodv1.GatewayRun) bool {
		return want.judge(s.Node.History(), g.GetSettings()) == unconfirmed
	}
	o.stopped, o.silent, o.reports = sliceutil.Filter(c.Stopped, lacksChange), sliceutil.Filter(c.Expired, lacksChange), c.Reports
}

// add adds a member that has not confirmed, unless it is already listed.
func (o *outcome) add(m *ringmodv1.SettingsMember) {
	if !slices.ContainsFunc(o.members, func(other *ringmodv1.SettingsMember) bool {
		return other.GetId() == m.GetId() && other.GetGateway() == m.GetGateway()
	}) {
		o.members = append(o.members, m)
	}
}

func (s *Service) judge(want goal, id string, gateway bool, has *ringmodv1.SettingsSummary) *ringmodv1.SettingsMember {
	return &ringmodv1.SettingsMember{Id: id, Gateway: gateway, Result: want.judge(s.Node.History(), has), Error: has.GetError()}
}

func removedMember(m *ringmodv1.RemovedMember) *ringmodv1.SettingsMember {
	if m.GetId() != m.GetNode() {
		return &ringmodv1.SettingsMember{Id: m.GetId(), Gateway: true, Error: "it may be cut off together with " + m.GetNode()}
	}
	return &ringmodv1.SettingsMember{Id: m.GetId(), Error: "it is no longer a member, but may only be cut off; if it is permanently lost, run 'ringmod forget " + m.GetId() + "'"}
}
