package health

import (
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// AdviceToShow returns the advice that an operator should read beside h, the health of r. Unlike h.Advice,
// it includes the security advice during a problem, and omits the loss of a region if there is no other.
func AdviceToShow(r *ringmodv1.StatusResponse, h *ringmodv1.Health) []string {
	c := newCluster(r, time.Time{}) // no advice depends on the time
	if h.GetVerdict() != ok {
		return securityAdvice(c)
	}
	if len(c.regions()) > 1 {
		return h.GetAdvice()
	}
	omitted := regionLossAdvice(c)
	return sliceutil.Filter(h.GetAdvice(), func(advice string) bool { return !slices.Contains(omitted, advice) })
}

func securityAdvice(c *cluster) []string {
	return slices.Concat(settingsAdvice(c), missingGatewayAdvice(c))
}

// NoticeLabel says why a reason with the given code has the verdict ok: "New", "Ended" or, if it is neither, "Notice".
func NoticeLabel(code string) string {
	switch code {
	case "gateway-errors":
		return "Ended"
	case "archive-down", "copy-behind", "gateway-open", "route-slow", "rules-differ", "tokens-differ":
		return "New"
	}
	return "Notice"
}
