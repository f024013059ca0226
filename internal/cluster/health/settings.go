package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// settingsHolder is a node or gateway with its shared settings.
type settingsHolder struct {
	*ringmodv1.SettingsSummary

	id      string
	node    bool
	settled bool
}

// revisions is equal for members with the same current revisions.
func (h settingsHolder) revisions() string {
	return fmt.Sprint(slices.Sorted(slices.Values(h.GetCurrent())))
}

// settingsHolders returns the members that have sent a report, and stopped edges. A process with both roles can appear twice.
func (c *cluster) settingsHolders() (all []settingsHolder) {
	for _, m := range c.members(isNode) {
		if r := m.GetReport(); r != nil {
			all = append(all, settingsHolder{r.GetSettings(), m.GetMember().GetId(), true, isSettled(r.GetSettings().GetUnchangedFor(), nil)})
		}
	}
	for _, g := range c.reports {
		all = append(all, settingsHolder{g.GetSettings(), g.GetId(), false, isSettled(g.GetSettings().GetUnchangedFor(), g.GetAge())})
	}
	for _, g := range presence.GatewaysWithCopies(c.StatusResponse) {
		if g.GetStopped() && g.GetSettings() != nil && !g.GetSettings().GetUnknown() { // it may have started again without its link
			all = append(all, settingsHolder{g.GetSettings(), g.GetId(), false, isSettled(g.GetAge(), nil)})
		}
	}
	return all
}

func highestRevision(holders []settingsHolder) (number uint64) {
	for _, h := range holders {
		number = max(number, h.GetNumber())
	}
	return number
}

// currentSettings finds the members whose settings match. It skips those that are behind a node, so that a
// problem ends with the revision that fixes it, and not with the gateways' next reports.
func (c *cluster) currentSettings(match func(settingsHolder) bool) []finding {
	all := c.settingsHolders()
	number := highestRevision(sliceutil.Filter(all, func(h settingsHolder) bool { return h.node }))
	all = sliceutil.Filter(all, func(h settingsHolder) bool { return h.GetNumber() >= number && match(h) })
	if len(all) == 0 {
		return nil
	}
	return []finding{{who: c.group(unique(sliceutil.Map(all, func(h settingsHolder) string { return h.id }))...)}}
}

func settingsConflict(c *cluster) []finding {
	return c.currentSettings(func(h settingsHolder) bool { return len(h.GetCurrent()) > 1 && !h.GetMerged() })
}

// missingFiles reports which of the files that a gateway requires are not in its settings.
func missingFiles(s *ringmodv1.SettingsSummary) (tokens, rules bool) {
	return s.GetRequiresTokens() && !s.GetHasTokens(), s.GetRequiresRules() && !s.GetHasRules()
}

// IsWaiting reports whether a gateway serves nothing, because its settings lack a file that it requires.
func IsWaiting(s *ringmodv1.SettingsSummary) bool {
	tokens, rules := missingFiles(s)
	return tokens || rules
}

// settingsMissing gives a gateway time to receive the files if a node has them.
func settingsMissing(c *cluster) []finding {
	holders := c.settingsHolders()
	var names, files, flags []string
	for _, h := range holders {
		tokens, rules := missingFiles(h.SettingsSummary)
		mayArrive := slices.ContainsFunc(holders, func(n settingsHolder) bool {
			return n.node && (n.GetHasTokens() || !tokens) && (n.GetHasRules() || !rules)
		})
		if mayArrive && !h.settled {
			continue
		}
		if tokens {
			names, files, flags = append(names, h.id), append(files, "tokens"), append(flags, "--auth-file")
		}
		if rules {
			names, files, flags = append(names, h.id), append(files, "rules"), append(flags, "--rules")
		}
	}
	found := lostTokens(holders)
	if len(names) == 0 {
		return found
	}
	return append(found, finding{who: gatewayGroup(unique(names)...), values: placeholders{
		"files": strings.Join(unique(files), " and "), "flags": strings.Join(unique(flags), " and "),
	}})
}

// lostTokens finds the gateways that refuse private modules, because no node can confirm the tokens that they have.
func lostTokens(holders []settingsHolder) []finding {
	// A node that has just started on an empty disk may still get the settings from another.
	hasNone := func(h settingsHolder) bool {
		return h.node && h.SettingsSummary != nil && h.settled && h.GetNumber() == 0
	}
	hasAny := func(h settingsHolder) bool { return h.node && h.GetNumber() > 0 }
	needsConfirmation := func(h settingsHolder) bool { return h.GetHasTokens() && h.GetExpires() && !h.GetOwnTokens() }
	names := sliceutil.Map(sliceutil.Filter(holders, needsConfirmation), func(h settingsHolder) string { return h.id })
	if len(names) == 0 || !slices.ContainsFunc(holders, hasNone) || slices.ContainsFunc(holders, hasAny) {
		return nil
	}
	return []finding{{
		who: gatewayGroup(unique(names)...), values: placeholders{"files": "tokens"},
		effect: "No node has the token file, so private modules get 503.",
		cure:   "Start a node that has the settings. If all have lost their disks, restore a backup, or run `ringmod settings apply` with the current --auth-file and --rules, or off for none.",
	}}
}

func settingsRestored(c *cluster) []finding { return c.currentSettings(settingsHolder.GetRestored) }

// clusterSettingsDiffer compares with the newest revision, because the majority may be what lacks a revocation.
func clusterSettingsDiffer(c *cluster) []finding {
	holders := c.settingsHolders()
	number := highestRevision(holders)
	newest := sliceutil.Filter(holders, func(h settingsHolder) bool { return h.GetNumber() == number })
	want := mostCommon(sliceutil.Map(newest, settingsHolder.revisions))
	rolledOut := slices.ContainsFunc(newest, func(h settingsHolder) bool { return h.settled && h.revisions() == want })
	areLost := len(lostTokens(holders)) > 0
	all := failures{}
	for _, h := range holders {
		overdue := rolledOut && h.settled && h.revisions() != want
		switch {
		case h.GetError() != "":
			all.add(h.id, "", h.GetError())
		case !h.node && IsWaiting(h.SettingsSummary), h.node && areLost: // see settingsMissing
		case h.settled && h.GetUnknown():
			all.add(h.id, "", "no node has sent them or confirmed that there are none")
		case overdue && h.GetNumber() == number:
			all.add(h.id, "", fmt.Sprintf("other members have a different revision %d", number))
		case overdue:
			all.add(h.id, "", fmt.Sprintf("revision %d has not arrived", number))
		}
	}
	found := all.findings(c.group)
	for i, f := range found {
		if slices.ContainsFunc(c.reports, func(g *ringmodv1.GatewayReport) bool {
			return slices.Contains(f.who.names, g.GetId()) && c.refusesModules(g)
		}) {
			found[i].verdict, found[i].effect = failing, "A gateway that does not know the settings returns 503 for all modules."
		}
	}
	return found
}

// refusesModules reports whether g needs the shared settings, and has none in force.
func (c *cluster) refusesModules(g *ringmodv1.GatewayReport) bool {
	s := g.GetSettings()
	independent := s.GetOwnTokens() && s.GetOwnRules()
	needsTokens := g.GetPrivateDigest() != 0 && !s.GetOwnTokens()
	servesAlone := slices.Contains(ids(c.members(cannotJoin)), g.GetId()) && !needsTokens && s.GetError() == ""
	return s.GetUnknown() && !independent && !servesAlone
}
