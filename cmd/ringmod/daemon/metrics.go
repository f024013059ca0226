package daemon

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/webui/pagestatus"
	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/version"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func (b *base) collectMetrics(emit promutil.Emit) {
	emit("ringmod_build_info", "Always 1. Labels give the ringmod version and the Go version that built it.",
		1, "version", "goversion", version.String(), runtime.Version())
	emit("ringmod_process_info", "Always 1. Labels give the member ID and its region.", 1, "node", "region", b.ID, b.Region)
	emit("ringmod_settings_revision", "Number of the current revision of the shared settings, or 0 without any.", float64(b.settings.Summary().GetNumber()))
	for name, at := range b.periodic.LastSuccess() {
		emit("ringmod_task_last_success_timestamp_seconds",
			"Time at which a periodic background task last succeeded in Unix seconds, by task, or 0 if it has not since the process started.",
			float64(at), task.Label, name)
	}
	for _, c := range health.MonitoredCertificates(b.certificates()) {
		emit("ringmod_certificate_expiry_timestamp_seconds",
			"Expiry time of a loaded certificate in Unix seconds, by use: member (--peer-cert), authority (the CA or cluster key in use), https (--tls-cert).",
			float64(c.GetNotAfter().GetSeconds()), "use", c.GetUse())
		emit("ringmod_certificate_expiring", "1 if a loaded certificate has too little of its lifetime left, otherwise 0, by use.",
			promutil.Bool(health.ExpiresSoon(c, time.Now())), "use", c.GetUse())
	}
	for _, r := range health.Regions(b.members.View(), b.members.Up) {
		emit("ringmod_partitions_below_replicas",
			"Partitions with fewer reachable replicas than the replication factor, by region.",
			float64(r.GetPartitionsBelowReplicas()), "region", r.GetRegion())
		emit("ringmod_partitions_unavailable", "Partitions with no reachable replica, by region.", float64(r.GetPartitionsUnavailable()), "region", r.GetRegion())
	}
	type group struct {
		region string
		role   ring.Role
	}
	total, up := make(map[group]int), make(map[group]int)
	for _, m := range b.members.Members() {
		if g := (group{m.Entry.Region, m.Entry.Role}); !m.Entry.State.IsTombstone() {
			total[g]++
			if m.Up {
				up[g]++
			}
		}
	}
	for g, n := range total {
		emit("ringmod_region_members", "Cluster members, by region and role.", float64(n), "region", "role", g.region, g.role.String())
		emit("ringmod_region_members_up", "Reachable cluster members, by region and role.", float64(up[g]), "region", "role", g.region, g.role.String())
	}
}

// addHealthMetrics returns a gatherer of all metrics. The health has its own registry, because the web UI also reads p.Metrics.
func (p *Process) addHealthMetrics(ctx context.Context) prometheus.Gatherer {
	p.Metrics.MustRegister(health.CapacityMetric(p.statusForMetrics))
	status := &pagestatus.Source{Nodes: p.judges, Conns: p.conns, Local: p.localStatus, View: p.members.View, HasNode: p.Node, Logger: p.log}
	if p.NodeRole != nil {
		status.Conns = p.NodeRole.allConns()
	}
	verdict := prometheus.NewRegistry()
	verdict.MustRegister(health.Metric(func() *ringmodv1.Health { return status.HealthForScrape(context.WithoutCancel(ctx)) }))
	return prometheus.Gatherers{p.Metrics, verdict}
}

// judges returns the nodes to ask for the cluster's health. The members of a region agree on their order.
func (p *Process) judges() []string {
	isUsable := func(id string) bool { return id == p.ID || p.conns.Usable(id) }
	nodes := sliceutil.Filter(p.members.View().Members(), func(m ring.Member) bool { return isUsable(m.ID) })
	slices.SortStableFunc(nodes, func(a, b ring.Member) int {
		return cmp.Or(sliceutil.TrueFirst(a.Region == p.Region, b.Region == p.Region), cmp.Compare(a.ID, b.ID))
	})
	ids := peersync.IDs(nodes)
	if p.Node && !slices.Contains(ids, p.ID) { // it has not joined
		return []string{p.ID}
	}
	return ids
}

// statusForMetrics adds to the local status what this node's disk says about its region's capacity.
func (p *Process) statusForMetrics() *ringmodv1.StatusResponse {
	r := p.localStatus()
	for _, m := range r.GetMembers() {
		if p.NodeRole != nil && m.GetMember().GetId() == p.ID {
			m.Report.WorkingSet = p.NodeRole.daily.WorkingSet()
		}
	}
	capacity.AssessReported(r, p.members.View())
	return r
}

func collectGatewayMetrics(emit promutil.Emit, r *ringmodv1.GatewayReport) {
	emit("ringmod_rules_info", "Always 1 on a gateway. The digest label identifies its rules, or is none.", 1, "digest", health.RulesLabel(r))
	emit("ringmod_tokens_info", "Always 1 on a gateway. The digest label identifies its token file, or is none, or unknown until it has the shared settings.",
		1, "digest", health.TokensLabel(r))
	if r.GetSettings().GetIntended() {
		emit("ringmod_own_settings", "Always 1 on a gateway with --own-settings.", 1)
	}
	for _, issuer := range sliceutil.Unique(sliceutil.Map(r.GetTokens().GetIssuers(), (*ringmodv1.LoadFailure).GetName)) {
		emit("ringmod_issuer_down", "Always 1, for each OIDC issuer whose keys the gateway cannot get.", 1, "issuer", issuer)
	}
}
