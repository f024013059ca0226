package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func gatewayDown(c *cluster) []finding {
	down := c.members(not(isNode), isDown)
	names, longest, limit := ids(down), longestSince(down), forgetAfter
	runs := presence.DownGateways(c.StatusResponse)
	for _, g := range runs {
		names, longest, limit = append(names, g.GetId()), max(longest, g.GetAge().AsDuration()), max(limit, presence.ForgetAfter(g))
	}
	if names = slices.DeleteFunc(unique(names), c.isRejected); len(names) == 0 {
		return nil
	}
	uptime := maxDuration(c.current, func(m *ringmodv1.MemberStatus) time.Duration { return m.GetReport().GetClusterUptime().AsDuration() })
	effect := ""
	if slices.ContainsFunc(runs, presence.IsEdge) {
		effect = "An edge that is only cut off keeps serving from its disk for 72 hours, without new purges. Other requests to {them} fail."
	}
	return []finding{{who: group{kind: "gateway", names: names}, effect: effect, values: placeholders{
		"age": textfmt.Duration(longest), "when": formatETA(limit - min(longest, cmp.Or(uptime, longest))),
	}}}
}

func purgesLost(c *cluster) []finding {
	ahead := sliceutil.Filter(presence.ExpectedGateways(c.StatusResponse), func(g *ringmodv1.GatewayRun) bool { return g.GetExtraPurges() > 0 })
	names := sliceutil.Map(ahead, (*ringmodv1.GatewayRun).GetId)
	if len(names) == 0 {
		return nil
	}
	return []finding{{who: group{kind: "gateway", names: unique(names)}}}
}

// RulesNotes names the gateways that would serve without the cluster's rules if they failed to find them.
func RulesNotes(r *ringmodv1.StatusResponse, hasRules bool) []string {
	ids := presence.RunningGateways(r, func(s *ringmodv1.SettingsSummary) bool { return !s.GetOwnRules() && !s.GetRequiresRules() })
	if !hasRules || len(ids) == 0 {
		return nil
	}
	return []string{"Set --rules cluster on " + textfmt.List(ids) + ". Without it, a gateway that does not find the shared rules enforces none."}
}

func settingsAdvice(c *cluster) []string {
	holders := c.settingsHolders()
	hasTokens, hasRules := slices.ContainsFunc(holders, settingsHolder.GetHasTokens), slices.ContainsFunc(holders, settingsHolder.GetHasRules)
	advice := RulesNotes(c.StatusResponse, hasRules)
	nodes := unique(sliceutil.Map(presence.RemovedMembers(c.StatusResponse), (*ringmodv1.RemovedMember).GetNode))
	if hasTokens && len(nodes) > 0 {
		advice = append(advice, "`ringmod settings apply` cannot confirm a revocation while a node that left without a command may only be cut off. "+
			"Restart "+textfmt.List(nodes)+", or run `ringmod forget` for each node that is permanently lost.")
	}
	return advice
}

func missingGatewayAdvice(c *cluster) []string {
	ids := presence.MissingGateways(c.StatusResponse)
	if len(ids) == 0 {
		return nil
	}
	return []string{"`ringmod purge` fails because " + textfmt.Number(len(ids), "gateway", "gateways") + " disappeared without stopping, and may only be cut off and still serving. " +
		"Reconnect each one that still runs, and remove those that are permanently gone: `ringmod forget " + strings.Join(ids, " ") + "`."}
}
