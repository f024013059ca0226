package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// rolloutTime is how long gateways may have different rules after a change before the cluster
// counts as degraded. It allows for the delay with which gateways report their rules.
const rolloutTime = 30 * time.Second

// AnyRules reports whether any of the gateways has a rules file.
func AnyRules(gateways []*ringmodv1.GatewayReport) bool {
	return slices.ContainsFunc(gateways, func(g *ringmodv1.GatewayReport) bool { return g.GetRules().GetDigest() != "" })
}

// RulesLabel returns the digest of a gateway's rules, "none" without a rules file, or "unsupported"
// for an older release that does not support rules.
func RulesLabel(g *ringmodv1.GatewayReport) string {
	if g.GetRules() == nil {
		return "unsupported"
	}
	return cmp.Or(g.GetRules().GetDigest(), "none")
}

func rulesInvalid(c *cluster) (found []finding) {
	byError := make(map[string][]string)
	for _, g := range c.reports {
		if text := g.GetRules().GetError(); text != "" {
			byError[text] = append(byError[text], g.GetId())
		}
	}
	for _, text := range slices.Sorted(maps.Keys(byError)) {
		found = append(found, finding{who: group{kind: "gateway", names: byError[text]}, values: placeholders{"error": text}})
	}
	return found
}

// rulesDiffer finds the gateways that do not have the most common rules file.
func rulesDiffer(c *cluster) []finding {
	var labels, outliers, values []string
	var verdict ringmodv1.HealthVerdict
	for _, g := range c.reports {
		if g.GetRules().GetDigest() != "" {
			labels = append(labels, RulesLabel(g))
		}
		if d := g.GetRules().GetUnchangedFor(); d != nil && d.AsDuration()+g.GetAge().AsDuration() < rolloutTime {
			verdict = ok
		}
	}
	common := mostCommon(labels)
	for _, g := range c.reports {
		if label := RulesLabel(g); common != "" && label != common {
			outliers, values = append(outliers, g.GetId()), append(values, label+" on "+g.GetId())
		}
	}
	if len(outliers) == 0 {
		return nil
	}
	return []finding{{who: group{kind: "gateway", names: outliers}, verdict: verdict, values: placeholders{"values": textfmt.List(values) + ", " + common + " on the others"}}}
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
