package admin

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func (s *service) Status(ctx context.Context, req *ringmodv1.StatusRequest) (_ *ringmodv1.StatusResponse, err error) {
	defer s.finish(ctx, "Status", &err)
	if req.GetHealthOnly() && !req.GetLocal() {
		return s.recentHealth(ctx)
	}
	resp := s.status(ctx, req)
	if !req.GetLocal() { // so that the next scrape agrees with it
		s.health.Set(health.JudgePublic(resp, time.Now()))
	}
	return resp, nil
}

// healthTTL is how long the requests for only the health share one survey. Each scrape of each member sends one.
const healthTTL = 10 * time.Second

func (s *service) recentHealth(ctx context.Context) (*ringmodv1.StatusResponse, error) {
	survey := func() *ringmodv1.Health {
		ctx := context.WithoutCancel(ctx)
		defer work.Recover(ctx, s.cfg.Logger, "judging the cluster's health", nil)
		return health.JudgePublic(s.status(ctx, &ringmodv1.StatusRequest{}), time.Now())
	}
	if !work.Await(ctx, s.health.Refresh(healthTTL, survey)) {
		return nil, context.Cause(ctx)
	}
	recent, _ := s.health.Last()
	return &ringmodv1.StatusResponse{MemberId: s.cfg.Self, Health: recent}, nil
}

func (s *service) status(ctx context.Context, req *ringmodv1.StatusRequest) *ringmodv1.StatusResponse {
	view, statuses := s.cfg.Membership.Snapshot(), s.cfg.Membership.Members()
	up := s.liveness(statuses)
	resp := &ringmodv1.StatusResponse{MemberId: s.cfg.Self}
	for _, m := range view.GetMembers() {
		if !req.GetLocal() || m.GetId() == s.cfg.Self {
			resp.Members = append(resp.Members, &ringmodv1.MemberStatus{Member: m, Up: up(m.GetId())})
		}
	}
	slices.SortFunc(resp.Members, func(a, b *ringmodv1.MemberStatus) int {
		x, y := a.GetMember(), b.GetMember()
		return cmp.Or(cmp.Compare(x.GetRegion(), y.GetRegion()), cmp.Compare(x.GetZone(), y.GetZone()), cmp.Compare(x.GetId(), y.GetId()))
	})
	addGossipStatus(resp.GetMembers(), statuses)
	if !req.GetLocal() {
		resp.View = view
		resp.Regions = health.Regions(s.cfg.Membership.View(), up)
	}
	s.addReports(ctx, resp.GetMembers())
	if !req.GetLocal() {
		resp.Traffic = s.cfg.Daily.Traffic(ctx, resp)
		capacity.Assess(resp, s.cfg.Membership.View())
		resp.Health, resp.Rotations = health.Judge(resp, time.Now()), health.Rotations(resp)
	}
	return resp
}

func addGossipStatus(members []*ringmodv1.MemberStatus, statuses []member.Status) {
	byID := make(map[string]member.Status, len(statuses))
	for _, m := range statuses {
		byID[m.Entry.ID] = m
	}
	for _, m := range members {
		k := byID[m.GetMember().GetId()]
		m.Version = k.Version
		if k.RTT > 0 {
			m.Rtt = durationpb.New(k.RTT)
		}
		if !k.Since.IsZero() {
			m.Since = durationpb.New(max(0, time.Since(k.Since)))
		}
	}
}

func (s *service) addReports(ctx context.Context, members []*ringmodv1.MemberStatus) {
	var ids []string
	for _, m := range members {
		e := m.GetMember()
		if e.GetId() == s.cfg.Self || e.GetGrpcAddress() != "" && !ring.State(e.GetState()).IsTombstone() {
			ids = append(ids, e.GetId())
		}
	}
	reports := collect(ctx, s, ids, fanout.Call[*ringmodv1.MemberReport]{Local: s.localReport, Remote: remoteReport})
	for _, m := range members {
		m.Report = reports[m.GetMember().GetId()]
	}
	dedupeGateways(members)
	presence.DedupeRuns(members)
}

// dedupeGateways keeps only the newest report of a gateway that reported to several members.
func dedupeGateways(members []*ringmodv1.MemberStatus) {
	type gateway struct{ id, host, address string }
	newest := make(map[gateway]*ringmodv1.GatewayReport)
	for _, m := range members {
		for _, g := range m.GetReport().GetGateways() {
			key := gateway{g.GetId(), g.GetHost(), g.GetAddress()}
			if n := newest[key]; n == nil || g.GetAge().AsDuration() < n.GetAge().AsDuration() {
				newest[key] = g
			}
		}
	}
	for _, m := range members {
		if r := m.GetReport(); r != nil {
			r.Gateways = slices.DeleteFunc(r.GetGateways(), func(g *ringmodv1.GatewayReport) bool {
				return newest[gateway{g.GetId(), g.GetHost(), g.GetAddress()}] != g
			})
		}
	}
}

func (s *service) localReport(context.Context) (*ringmodv1.MemberReport, error) {
	r := s.cfg.Reporter.Report()
	r.WorkingSet = s.cfg.Daily.WorkingSet()
	h, _ := s.cfg.Leaver.Handover()
	r.DrainWaiting = h.Waiting
	return r, nil
}

func remoteReport(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.MemberReport, error) {
	resp, err := ringmodv1.NewAdminServiceClient(conn).Status(ctx, &ringmodv1.StatusRequest{Local: true})
	if err != nil {
		return nil, err
	}
	if resp.GetMemberId() != id || len(resp.GetMembers()) != 1 {
		return nil, errMismatch
	}
	return resp.GetMembers()[0].GetReport(), nil
}

// Local builds the status report of this process. Only the View field is required.
type Local struct {
	Version string            // version of the ringmod binary
	Started time.Time         // process start time
	View    func() *ring.View // may return nil
	Usage   func() store.Usage
	Fills   func() int // number of running and queued fills
	Streams *Streams
	Copies  Copies
	// Compared reports the data that anti-entropy found missing on this node.
	Compared interface {
		Progress() (p antientropy.Progress, known bool)
	}
	// Moved returns the progress of the data transfer while the node joins or leaves.
	Moved     func() (perMille int, ok bool)
	Hosts     *hostlimit.Hosts
	Routes    func() []*ringmodv1.UpstreamRoute // network paths to upstream
	Upstreams []string                          // names of the hosts in --upstream
	// Databases are the checksum databases that this node serves.
	Databases []*sumdb.DB
	Replicas  int // configured replicas per region
	// ReplicaSetting returns the cluster-wide replication factor, or 0 if none is set. A nonzero
	// factor overrides Replicas. The second result is a locally configured factor that is being
	// ignored; see member.Membership.IgnoredReplicas.
	ReplicaSetting func() (count, ignored int)
	// Archive reports the archive's backlog and errors. It is nil without an archive.
	Archive func() *ringmodv1.ArchiveReport

	Certificates func() []*ringmodv1.CertificateStatus // certificates that the member presents or trusts
	Keys         func() *ringmodv1.KeyStatus
	Gateways     func() []*ringmodv1.GatewayReport // reports received from gateways
	ClosedPorts  func() []*ringmodv1.ClosedPort    // unreachable ports of members that are up
	JoinError    func() error                      // why the node cannot reach its cluster, or nil
}

// Copies reports the replication backlog. *copies.Keeper implements it.
type Copies interface {
	Hints() int         // number of saved announcements for members that are or were down
	Lag() time.Duration // age of the oldest object that a replica has not confirmed, or 0 if there is none
}

// Report implements Reporter.
func (l *Local) Report() *ringmodv1.MemberReport {
	r := &ringmodv1.MemberReport{
		Version: l.Version, Uptime: durationpb.New(time.Since(l.Started)), Clock: timestamppb.Now(), Replicas: uint32(l.Replicas),
	}
	if l.ReplicaSetting != nil {
		count, ignored := l.ReplicaSetting()
		r.Replicas, r.IgnoredReplicas = uint32(cmp.Or(count, l.Replicas)), uint32(ignored)
	}
	if l.Archive != nil {
		r.Archive = l.Archive()
	}
	if l.Routes != nil {
		r.Routes = l.Routes()
	}
	if l.Keys != nil {
		r.Keys = l.Keys()
	}
	if l.Certificates != nil {
		r.Certificates = l.Certificates()
	}
	if l.Gateways != nil {
		r.Gateways = l.Gateways()
	}
	if l.ClosedPorts != nil {
		r.ClosedPorts = l.ClosedPorts()
	}
	if l.JoinError != nil {
		if err := l.JoinError(); err != nil {
			r.JoinError = wire.Line(err.Error())
		}
	}
	if l.Usage != nil {
		u := l.Usage()
		r.DiskLimit, r.DiskUsed, r.DiskFree = uint64(u.Limit), uint64(u.Taken), uint64(u.Free)
		r.Objects, r.Quarantined, r.DiskTrouble = uint64(u.Objects), uint64(u.Quarantined), wire.Line(u.Trouble)
		r.DiskProblem, r.DiskFix = wire.Line(u.Problem), wire.Line(u.Fix)
		r.DiskReadOnly, r.DiskConfigured, r.DiskUnevictable = u.ReadOnly, uint64(u.Configured), uint64(u.Unevictable)
		if u.Retained > 0 {
			r.Retained = &ringmodv1.Retained{Bytes: uint64(u.Retained), WeeklyGrowthBytes: uint64(u.RetainedGrowth)}
		}
		r.RefetchedZips = uint32(u.Refetched)
		if u.EvictedLately() {
			r.EvictedUnused = durationpb.New(u.Unused)
		}
	}
	if l.Fills != nil {
		r.Fills = uint32(l.Fills())
	}
	if l.Streams != nil {
		r.Streams = uint32(l.Streams.Running())
	}
	if l.Copies != nil {
		r.Hints = uint64(l.Copies.Hints())
		if lag := l.Copies.Lag(); lag > 0 {
			r.ReplicationLag = durationpb.New(lag)
		}
	}
	if l.Compared != nil {
		p, known := l.Compared.Progress()
		r.Comparing = !known || p.Unannounced
		r.PartitionsLacking, r.BytesLacking = uint32(p.Partitions), uint64(p.Missing)
	}
	if l.Moved != nil {
		if moved, ok := l.Moved(); ok {
			r.MovedPerMille = new(uint32(moved))
		}
	}
	if l.Hosts != nil {
		r.Hosts = hostReports(l.Hosts, l.Upstreams)
	}
	for _, db := range l.Databases {
		r.ChecksumDatabases = append(r.ChecksumDatabases, databaseReport(db))
	}
	view := l.View()
	r.ViewDigest, r.ViewSeq = view.Digest(), view.Seq()
	return r
}

// maxHosts limits the upstream hosts in a report, as documented in admin.proto.
const maxHosts = 64

// hostReports describes the hosts that have been requested, and the upstreams that have not.
func hostReports(h *hostlimit.Hosts, upstreams []string) []*ringmodv1.HostReport {
	var all []*ringmodv1.HostReport
	reports := h.Reports(maxHosts)
	for _, name := range upstreams {
		if len(reports) < maxHosts && !slices.ContainsFunc(reports, func(r hostlimit.Report) bool { return r.Host == name }) {
			reports = append(reports, hostlimit.Report{Host: name, State: hostlimit.OK})
		}
	}
	for _, r := range reports {
		p := &ringmodv1.HostReport{Host: wire.Line(r.Host), State: hostlimit.WireState(r.State), Requests: r.Requests, Rate: r.Rate, LastError: wire.Line(r.Trouble)}
		p.Upstream, p.NoResponse = slices.Contains(upstreams, r.Host), !r.Responded
		p.Queue, p.WaitExceeded = queueReport(r.Queue), r.WaitExceeded
		p.RefusedModules = sliceutil.Map(r.RefusedModules, wire.Line)
		if delivered := h.Outcomes().Peek(r.Host).Delivered(); !delivered.IsZero() {
			p.ContentAge = durationpb.New(time.Since(delivered))
		}
		if r.Left > 0 {
			p.Held = durationpb.New(r.Left)
		}
		if r.Trouble != "" {
			p.LastErrorAge = durationpb.New(time.Since(r.Troubled))
		}
		all = append(all, p)
	}
	return all
}

func queueReport(q hostlimit.QueueReport) *ringmodv1.HostQueue {
	if q.Queued == 0 {
		return nil
	}
	p := &ringmodv1.HostQueue{Requests: uint32(q.Queued), LongestWait: durationpb.New(q.LongestWait), Setting: q.Setting}
	if q.RateLimited {
		p.Rate = q.Rate
	} else {
		p.Slots = uint32(q.Slots)
	}
	return p
}

func databaseReport(db *sumdb.DB) *ringmodv1.ChecksumDatabase {
	records, problem := db.State(context.Background()) // reads the disk only if the tree head is not loaded yet
	d := &ringmodv1.ChecksumDatabase{Name: db.Name(), Key: db.Key(), Records: uint64(records)}
	if problem.Why != "" {
		d.Trouble, d.Text, d.TroubleAge = problem.Why, wire.Line(problem.Text), durationpb.New(max(0, time.Since(problem.At)))
	}
	if since, why := db.Unreachable(); !since.IsZero() {
		d.Unreachable, d.LastError = durationpb.New(max(0, time.Since(since))), wire.Line(why)
	}
	return d
}

// Streams counts the running CacheService.Get streams of a server.
type Streams struct{ running atomic.Int64 }

// Running returns the current number of streams.
func (s *Streams) Running() int { return int(s.running.Load()) }

// Intercept is a grpc.StreamServerInterceptor that counts the running CacheService.Get streams.
func (s *Streams) Intercept(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if info.FullMethod == ringmodv1.CacheService_Get_FullMethodName {
		s.running.Add(1)
		defer s.running.Add(-1)
	}
	return next(srv, stream)
}
