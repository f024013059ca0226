package health

import (
	"cmp"
	"slices"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// AnyRules reports whether any of the gateways has a rules file.
func AnyRules(gateways []*ringmodv1.GatewayReport) bool {
	return slices.ContainsFunc(gateways, func(g *ringmodv1.GatewayReport) bool { return g.GetRules().GetDigest() != "" })
}

// RulesLabel returns the digest of a gateway's rules, or "none" without a rules file.
func RulesLabel(g *ringmodv1.GatewayReport) string {
	return cmp.Or(g.GetRules().GetDigest(), "none")
}

func rulesInvalid(c *cluster) []finding {
	all := failures{}
	for _, g := range c.reports {
		all.add(g.GetId(), "", g.GetRules().GetError())
	}
	return all.findings(gatewayGroup)
}

func rulesDiffer(c *cluster) []finding {
	var files []gatewayFile
	for _, g := range c.reports {
		files = appendFile(files, g, g.GetRules(), RulesLabel(g), g.GetSettings().GetOwnRules())
	}
	return filesDiffer(files)
}

func rulesWithoutVulnDB(c *cluster) []finding {
	var (
		missing []string
		gaps    string
		f       finding
	)
	for _, g := range c.reports {
		if rules := g.GetRules(); rules.GetDatabaseMissing() || rules.GetDatabaseGaps() != "" {
			missing, gaps = append(missing, g.GetId()), cmp.Or(gaps, rules.GetDatabaseGaps())
		}
		if g.GetRules().GetRefusesZips() {
			f.verdict, f.effect = failing, "Zips under `vulnerable: deny` get 503 until the cluster has read each source that it was started with."
			f.cure = "Start any nodes that are down. Make the source readable, or remove it from --vulndb on all nodes. Their logs have the error."
		}
	}
	if len(missing) == 0 {
		return nil
	}
	f.who, f.values = group{kind: "gateway", names: missing}, placeholders{"error": gaps}
	return []finding{f}
}
