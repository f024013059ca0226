// Package presence answers "who may still be running?", so that no command reports success while a member that is only
// cut off could still serve a purged version or accept a revoked token.
//
// The member table is not enough, because it drops those who stay silent. Each node's [Registry] therefore keeps four more
// records:
//
//   - the runs: each gateway process that has checked in (runs.go);
//   - the missing gateways, which vanished without stopping (missing.go);
//   - the nodes that the cluster has removed automatically (removed.go);
//   - the roster: the nodes that this one knew before it restarted (roster.go).
//
// Callers do not combine them. [Registry.ConfirmPurge], [Registry.ConfirmSettings] and [Registry.Gaps] each apply those that
// matter, and [Registry.Forget] ends them. The functions that take a StatusResponse apply the same rules to the reports of
// several nodes, for package health and the commands.
//
// If all reachable nodes have lost their disks, only --join and the running gateways say who else exists. 'ringmod settings
// apply' then cannot name a cut-off node that neither of them knows, or an edge. If a running
// gateway has the lost settings, the command warns of that, and waits until each node has been up for 31 s, so that the
// confirmations of unknown gateways have expired. Otherwise the cluster looks new, and it neither waits nor warns.
package presence

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// The row runsKey of runsTable is a MemberReport with only the runs, the removed and missing members, and the clock.
	runsTable, runsKey = "gateways", "runs"
	saveInterval       = time.Minute
	syncInterval       = 30 * time.Second
	callTimeout        = 2 * time.Second
	maxRuns            = 1024
	// retention is how long a run is kept after it is forgotten. It outlasts the gateway's entry in the member table.
	retention = GatewayForgetAfter
)

// A gateway has heartbeats with a few nodes, and rare ones with the rest, which only need to reach it.
const (
	Heartbeat     = 5 * time.Second
	RareHeartbeat = time.Minute
)

// Membership is a node's table of members. *member.Membership implements it.
type Membership interface {
	Members() []member.Status
	Changed() <-chan struct{}
	JoinError() error
}

// Config configures a Registry.
type Config struct {
	Peers      peersync.Cluster
	Membership Membership
	Conns      fanout.Conns // also reaches this node
	Tables     table.DB
	Purges     *purge.Set
	Logger     *slog.Logger
}

// Registry is a node's record of the members that may be running. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	roster  *roster
	dirty   work.Signal
	resync  work.Signal
	arrived work.Broadcast // a new run

	mu    sync.Mutex
	runs  map[uint64]*run // by boot ID
	since time.Time       // the cluster has been running since then; its downtime does not count against gateways

	removed map[string]*ringmodv1.RemovedMember // by ID; the records are never modified
	present map[string]bool                     // see noticeRemovals
	missing map[uint64]*run                     // by boot ID; see noticeTimeouts
}

type run struct {
	record *ringmodv1.GatewayRun // without the age and the state of purges
	seen   time.Time
	rare   bool // the gateway sends this node only rare heartbeats
	// behind is closed when the node gets a purge that the gateway has not confirmed. It is nil until it confirms any.
	behind <-chan struct{}
	extra  []purge.Tombstone // the gateway's purges that the node lacked when it asked
}

// replace stores g, a newer record of the run.
func (r *run) replace(g *ringmodv1.GatewayRun) {
	old, age := r.record, g.GetAge().AsDuration()
	r.record = proto.CloneOf(g)
	// The age of a record from another node's disk is uncertain, but this node can derive it from an earlier contact.
	if g.GetRestored() && old != nil && !old.GetRestored() {
		r.record.Restored = false
		age = time.Since(r.seen) - (g.GetUptime().AsDuration() - old.GetUptime().AsDuration())
	}
	r.seen = time.Now().Add(-max(0, age))
}

// Open returns a Registry with the stored records.
func Open(cfg Config) *Registry {
	r := &Registry{
		cfg: cfg, roster: openRoster(cfg.Peers.Self, cfg.Membership, cfg.Tables), dirty: work.NewSignal(), resync: work.NewSignal(), since: time.Now(),
		runs: make(map[uint64]*run), missing: make(map[uint64]*run), removed: make(map[string]*ringmodv1.RemovedMember),
	}
	var saved ringmodv1.MemberReport
	if values, err := cfg.Tables.Get(runsTable, runsKey); err == nil && proto.Unmarshal(values[0], &saved) == nil { // other nodes have copies
		downtime := max(0, time.Since(saved.GetClock().AsTime()))
		for _, g := range saved.GetGatewayRuns() {
			g.Restored, g.Age = true, durationpb.New(g.GetAge().AsDuration()+downtime)
			r.merge(g)
		}
		for _, g := range saved.GetMissingGateways() {
			g.Age = durationpb.New(g.GetAge().AsDuration() + downtime)
			r.mergeMissing(g)
		}
		for _, m := range saved.GetRemovedMembers() {
			r.mergeRemoval(m)
		}
	}
	r.noticeRemovals()
	return r
}

// merge stores g unless a newer record is known. It reports false if there is no room.
func (r *Registry) merge(g *ringmodv1.GatewayRun) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := cmp.Or(r.runs[g.GetBootId()], &run{})
	if known.record == nil && len(r.runs) >= maxRuns {
		oldest := slices.MinFunc(slices.Collect(maps.Values(r.runs)), func(a, b *run) int { return a.seen.Compare(b.seen) })
		if time.Since(oldest.seen) < max(g.GetAge().AsDuration(), GatewayDownAfter) {
			return false
		}
		r.evict(oldest)
	}
	if isNewerRun(g, known.record) {
		if known.record == nil {
			r.arrived.Notify()
		}
		if known.record == nil || g.GetStopped() || g.GetForgotten() != known.record.GetForgotten() {
			r.dirty.Notify()
		}
		known.replace(g)
		r.runs[g.GetBootId()] = known
	}
	return true
}

// CheckIn records a contact with a gateway, which sends this node rare heartbeats or frequent ones.
func (r *Registry) CheckIn(g *ringmodv1.GatewayRun, rare bool) error {
	if !r.merge(g) {
		return status.Errorf(codes.ResourceExhausted, "too many gateways, the limit is %d", maxRuns)
	}
	r.update(g.GetBootId(), func(known *run) { known.rare = rare })
	return nil
}

// Arrived returns a channel that is closed when the next gateway process becomes known.
func (r *Registry) Arrived() <-chan struct{} { return r.arrived.Wait() }

// AnyRunning reports whether a gateway that has checked in recently has matching settings.
func (r *Registry) AnyRunning(matches func(*ringmodv1.SettingsSummary) bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, known := range r.runs {
		ended := known.record.GetStopped() || known.record.GetForgotten()
		if !ended && time.Since(known.seen) < RareHeartbeat+Heartbeat && matches(known.record.GetSettings()) {
			return true
		}
	}
	return false
}

// Survey returns the reports of all usable nodes, and merges their records.
func (r *Registry) Survey(ctx context.Context) *ringmodv1.StatusResponse {
	return r.pull(ctx, append(r.cfg.Peers.UsableIDs(), r.cfg.Peers.Self))
}

func (r *Registry) update(boot uint64, change func(*run)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.runs[boot]; known != nil {
		change(known)
	}
}

// AddTo adds the runs, and the removed and missing members, to a node's report.
func (r *Registry) AddTo(report *ringmodv1.MemberReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	report.ClusterUptime = durationpb.New(time.Since(r.since))
	r.noticeRemovals()
	for _, id := range slices.Sorted(maps.Keys(r.removed)) {
		report.RemovedMembers = append(report.RemovedMembers, r.removed[id])
	}
	r.noticeTimeouts()
	maps.DeleteFunc(r.runs, func(_ uint64, known *run) bool {
		expired := r.missed(known) >= ForgetAfter(known.record)+retention
		if expired {
			r.dirty.Notify()
		}
		return expired
	})
	for _, g := range records(r.runs) {
		known := r.runs[g.GetBootId()]
		known.extra = slices.DeleteFunc(known.extra, r.IsSettled)
		g.ExtraPurges, g.HasPurges = uint32(len(known.extra)), known.behind != nil
		if work.IsClosed(known.behind) {
			g.HasPurges = false
		}
		report.GatewayRuns = append(report.GatewayRuns, g)
	}
	r.noticeReturns(report.GetGatewayRuns())
	report.MissingGateways = records(r.missing)
}

// missed returns how long the running cluster has not heard from a gateway. It requires r.mu.
func (r *Registry) missed(known *run) time.Duration {
	return min(time.Since(known.seen), time.Since(r.since))
}

// ownStatus returns a status with only this node's records.
func (r *Registry) ownStatus() *ringmodv1.StatusResponse {
	report := &ringmodv1.MemberReport{}
	r.AddTo(report)
	return statusOf(report)
}

func statusOf(report *ringmodv1.MemberReport) *ringmodv1.StatusResponse {
	return &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Report: report}}}
}

// PresumeRunning marks the runs in this node's report as just seen, unless their heartbeat is overdue.
// Without the reports of other nodes, a gateway would otherwise look down between two rare heartbeats.
func (r *Registry) PresumeRunning(report *ringmodv1.MemberReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range report.GetGatewayRuns() {
		known, age := r.runs[g.GetBootId()], g.GetAge().AsDuration()
		if known != nil && known.rare && !g.GetStopped() && age < RareHeartbeat+GatewayDownAfter {
			g.Age, g.Uptime = durationpb.New(0), durationpb.New(g.GetUptime().AsDuration()+age)
		}
	}
}

// Run stores the records and copies those that other nodes know, until ctx ends.
func (r *Registry) Run(ctx context.Context) error {
	var loop sync.WaitGroup
	defer loop.Wait()
	loop.Go(func() {
		r.cfg.Peers.Run(ctx, peersync.Loop{
			Task: "gateways", Retry: Heartbeat, Sample: syncInterval, Resync: r.resync,
			Exchange: func(ctx context.Context, peer ring.Member) error {
				if len(r.pull(ctx, []string{peer.ID}).GetMembers()) == 0 {
					return fanout.ErrNoNode
				}
				return nil
			},
		})
	})
	loop.Go(func() { r.roster.run(ctx) })
	loop.Go(func() {
		for ctx.Err() == nil {
			changed := r.cfg.Peers.Changed()
			r.mu.Lock()
			r.noticeRemovals()
			r.mu.Unlock()
			work.Await(ctx, changed)
		}
	})
	for ctx.Err() == nil {
		changed := false
		select {
		case <-ctx.Done():
		case <-time.After(saveInterval):
		case <-r.dirty:
			changed = true
		}
		saved := &ringmodv1.MemberReport{Clock: timestamppb.Now()}
		r.AddTo(saved)
		if r.hasLeft() { // no node keeps evidence for this one, which would report these runs as missing if it rejoined
			saved.GatewayRuns, changed = nil, true
		}
		if changed || len(saved.GetGatewayRuns()) > 0 {
			data, _ := proto.Marshal(saved)                             // its strings came from valid messages
			_ = r.cfg.Tables.Apply(table.Put(runsTable, runsKey, data)) // the disk reports its own failures
		}
	}
	return nil
}

func (r *Registry) hasLeft() bool {
	return slices.ContainsFunc(r.cfg.Membership.Members(), func(m member.Status) bool { return m.Entry.ID == r.cfg.Peers.Self && m.Entry.State == ring.Left })
}

// pull merges the records that the given nodes know, and returns the reports of those that respond.
func (r *Registry) pull(ctx context.Context, ids []string) *ringmodv1.StatusResponse {
	all := &ringmodv1.StatusResponse{}
	for _, result := range fanout.All(ctx, ids, fanout.Call[*ringmodv1.StatusResponse]{
		Conns: r.cfg.Conns, Timeout: callTimeout, Logger: r.cfg.Logger,
		Remote: fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Status, &ringmodv1.StatusRequest{Local: true}),
	}) {
		all.Members = append(all.Members, result.Value.GetMembers()...)
	}
	for _, m := range all.GetMembers() {
		for _, g := range m.GetReport().GetGatewayRuns() { // first, or outdated runs could time out when r.since moves
			r.merge(g)
		}
		r.mu.Lock()
		if uptime := m.GetReport().GetClusterUptime().AsDuration(); uptime > time.Since(r.since) {
			r.since = time.Now().Add(-uptime)
		}
		for _, removed := range m.GetReport().GetRemovedMembers() {
			r.mergeRemoval(removed)
		}
		for _, g := range m.GetReport().GetMissingGateways() {
			r.mergeMissing(g)
		}
		r.mu.Unlock()
	}
	return all
}
