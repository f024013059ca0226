package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func (c *cluster) isRejected(id string) bool {
	return slices.ContainsFunc(c.rejections, func(r *ringmodv1.Rejection) bool { return r.GetPeer() == id })
}

// lockedOut finds the peers that are rejected because of their clock, or else those that are for other causes.
func lockedOut(c *cluster, byClock bool) (found []finding) {
	for _, r := range c.rejections {
		kind := map[ringmodv1.Role]string{ringmodv1.Role_ROLE_NODE: "node", ringmodv1.Role_ROLE_GATEWAY: "gateway"}[r.GetRole()]
		f := finding{who: group{kind: cmp.Or(kind, "client"), names: []string{r.GetPeer()}}, values: placeholders{"error": r.GetError()}}
		if byClock {
			f.values = placeholders{"difference": "about " + formatSkew(r.GetClockOffset().AsDuration()), "others": "the others"}
			f.effect = "The nodes reject its certificate, so it is locked out of the cluster."
		}
		if r.GetRole() == ringmodv1.Role_ROLE_GATEWAY && !c.isReporting(r.GetPeer()) {
			f.verdict = failing // it refuses all modules, and cannot report those errors
		}
		if byClock == (r.GetClockOffset() != nil) {
			found = append(found, f)
		}
	}
	return found
}

func (c *cluster) isReporting(gateway string) bool {
	return slices.ContainsFunc(c.reports, func(g *ringmodv1.GatewayReport) bool {
		return g.GetId() == gateway && g.GetAge().AsDuration() < presence.GatewayDownAfter
	})
}

func formatSkew(skew time.Duration) string {
	if skew < 0 {
		return textfmt.Duration(-skew) + " behind"
	}
	return textfmt.Duration(skew) + " ahead of"
}

func (c *cluster) isAccepted(m *ringmodv1.MemberStatus) bool {
	return !c.isRejected(m.GetMember().GetId())
}
