package health

import (
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// MissingGateways returns the sorted IDs of the gateways that the cluster no longer expects, but that may only be cut off.
// Such a gateway keeps serving public modules without new purges.
func MissingGateways(r *ringmodv1.StatusResponse) (ids []string) {
	for _, g := range newestOf(r.GetMembers(), (*ringmodv1.MemberReport).GetMissingGateways) {
		if !g.GetForgotten() {
			ids = append(ids, g.GetId())
		}
	}
	return unique(ids)
}

// HasReturned reports whether run is a later contact with the missing gateway, or its restart.
func HasReturned(missing, run *ringmodv1.GatewayRun) bool {
	if run.GetBootId() == missing.GetBootId() {
		return run.GetStopped() || run.GetUptime().AsDuration() > missing.GetUptime().AsDuration()
	}
	tookAddress := run.GetHost() == missing.GetHost() && run.GetAddress() == missing.GetAddress()
	startedSince := sinceStart(run) < missing.GetAge().AsDuration()+startSlack
	return startedSince && (run.GetId() == missing.GetId() || tookAddress)
}

// ForgettableGateways returns the runs that 'ringmod forget' can remove, because a purge or a revocation waits for them.
func ForgettableGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return sliceutil.Unique(slices.Concat(GatewaysWithSettings(r), GatewaysThatMayServe(r)))
}

func missingGatewayAdvice(c *cluster) []string {
	ids := MissingGateways(c.StatusResponse)
	if len(ids) == 0 {
		return nil
	}
	return []string{"`ringmod purge` fails because " + textfmt.Number(len(ids), "gateway", "gateways") + " disappeared without stopping, and may only be cut off and still serving. " +
		"Reconnect each one that still runs, and remove those that are permanently gone: `ringmod forget " + strings.Join(ids, " ") + "`."}
}
