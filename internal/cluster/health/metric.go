package health

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Metric returns a collector for ringmod_health, which is 1 for each health code that currently needs attention
// and 0 for all others. It calls current on every scrape, whose result must be fit for unauthenticated readers.
func Metric(current func() *ringmodv1.Health) prometheus.Collector {
	return promutil.Live(func(emit promutil.Emit) {
		values := make(map[string]float64)
		for _, r := range current().GetReasons() {
			if r.GetVerdict() == ok || values[r.GetCode()] == 1 {
				continue
			}
			values[r.GetCode()] = 1
			emit("ringmod_health_info", "Always 1, for each reason whose ringmod_health is 1. The label fix says what to do.", 1, "reason", "fix", r.GetCode(), r.GetCure())
		}
		for _, code := range Codes() {
			emit("ringmod_health", "1 while the cluster's status rates the problem named by reason as degraded or failing, otherwise 0. See docs/reference/health-codes.md.",
				values[code], "reason", code)
		}
	})
}

// CapacityMetric returns a collector for the known capacities. It calls status on every scrape.
func CapacityMetric(status func() *ringmodv1.StatusResponse) prometheus.Collector {
	return promutil.Live(func(emit promutil.Emit) {
		for _, g := range status().GetRegions() {
			emitCapacity(emit, g.GetRegion(), g.GetCapacity())
		}
	})
}

func emitCapacity(emit promutil.Emit, region string, c *ringmodv1.Capacity) {
	if c.GetHistory() == nil {
		return
	}
	emit("ringmod_working_set_bytes", "Estimated size of the files that this node's region used on at least two days of the last week, for one copy of each.",
		float64(c.GetUsedBytes()), "region", region)
	if fits := cmp.Or(c.FitsAfterLossBytes, c.FitsBytes); fits != nil {
		emit("ringmod_capacity_bytes", "Largest working set whose share fits on this node after the loss of another. The lowest value in a region is its capacity.",
			float64(*fits), "region", region)
	}
}
