package impact

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	pollInterval  = 5 * time.Second // for a new snapshot or changed files
	checkInterval = 10 * time.Minute
	retryInterval = time.Minute
)

var errNoQuorum = errors.New("too few nodes are reachable to determine which findings are new")

// monitor is the state that the metrics read.
type monitor struct {
	findings atomic.Pointer[int] // nil unless this node monitors
	recent   atomic.Int64
}

func (s *Service) registerMetrics() {
	to := promutil.To(s.cfg.Metrics)
	to.Gauge("ringmod_vuln_new_findings", "Vulnerability findings that the cluster first found in the last 24 hours. All nodes report the same number.",
		func() float64 { return float64(s.monitor.recent.Load()) })
	findings := prometheus.NewDesc("ringmod_vuln_findings", "Pairs of a vulnerability record and an affected version in use. Exported by the node that checks for findings.", nil, nil)
	to.Add(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		if n := s.monitor.findings.Load(); n != nil {
			out <- prometheus.MustNewConstMetric(findings, prometheus.GaugeValue, float64(*n))
		}
	}))
}

// Run checks for findings periodically and after each change of the database, until ctx ends.
// It never causes the database to be fetched. It also maintains the table of dependents.
func (s *Service) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.maintainDependents(ctx) })
	var (
		digest string
		next   time.Time
	)
	passes := task.Periodic(ctx, "vuln-findings")
	for work.Sleep(ctx, pollInterval) == nil {
		db := s.cfg.Database.Current()
		if db == nil || db.Meta().Digest == digest && time.Now().Before(next) {
			continue
		}
		digest, next = db.Meta().Digest, time.Now().Add(checkInterval)
		if err := passes.Record(s.check(ctx, db)); err != nil && ctx.Err() == nil {
			s.cfg.Logger.WarnContext(ctx, "failed to check for vulnerability findings", "err", err)
			next = time.Now().Add(retryInterval)
		}
	}
	return nil
}

// check counts the findings and logs the new ones, unless a node with a lower ID is able to.
func (s *Service) check(ctx context.Context, db *vulndb.Snapshot) error {
	if err := s.mergeHistory(ctx, nil); err != nil {
		return err
	}
	nodes := s.cluster.Nodes()
	slices.Sort(nodes)
	for _, r := range s.sync(ctx, nodes[:slices.Index(nodes, s.cfg.Self)], &ringmodv1.SyncFindingsRequest{}) {
		if r.Value.GetHasDatabase() {
			s.monitor.findings.Store(nil)
			return nil
		}
	}

	q := vulnQuery{db: db, pattern: "*", viewer: viewer.Unrestricted()}
	var pacer work.Pacer
	var inUse []module.Version
	covered, total := &ringmodv1.Coverage{}, 0
	if err := s.eachInUse(ctx, q, covered, func(m module.Version, purged bool) {
		// A purged version is reported once, but not counted, so that a purge ends an alert.
		findings := len(q.matches(m))
		if findings > 0 {
			inUse = append(inUse, m)
		}
		if !purged {
			total += findings
		}
		_ = pacer.Pause(ctx) // the listing returns the error
	}); err != nil {
		return err
	}
	// Lost records do not come back, so only other gaps keep the count from falling.
	temporary := slices.ContainsFunc(covered.GetGaps(), func(g *ringmodv1.Gap) bool { return g.GetReason() != ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS })
	if previous := s.monitor.findings.Load(); previous == nil || total > *previous || !temporary {
		s.monitor.findings.Store(&total)
	}

	others := slices.DeleteFunc(nodes, func(id string) bool { return id == s.cfg.Self })
	if err := s.pullHistory(ctx, others); err != nil {
		return err
	}
	s.report(ctx, q, inUse)
	if err := s.mergeHistory(ctx, nil); err != nil {
		return err
	}
	// A node that misses this update gets the next one.
	s.sync(ctx, others, &ringmodv1.SyncFindingsRequest{History: s.history.proto()})
	return nil
}

// report records the findings of the versions in use and logs the new ones.
func (s *Service) report(ctx context.Context, q vulnQuery, inUse []module.Version) {
	now, untracked := time.Now(), 0
	for _, m := range inUse {
		for _, match := range q.matches(m) {
			// The ID of a finding changes when the Go database adds its record of a known advisory.
			keys := sliceutil.Map(slices.Concat([]string{match.ID}, match.Aliases), func(id string) uint64 { return xxhash.Sum64String(id + " " + m.String()) })
			if isNew, ok := s.history.observe(keys, now); !ok {
				untracked++
			} else if isNew {
				s.cfg.Logger.WarnContext(ctx, "new vulnerability finding", "id", match.ID, "module", m.Path, "version", m.Version, "fixed", match.Fixed)
			}
		}
	}
	if untracked > 0 {
		s.cfg.Logger.WarnContext(ctx, "too many vulnerability findings to track new ones; run ringmod vuln", "untracked", untracked, "limit", maxHistory)
	}
}

// pullHistory merges the histories of the other nodes. It fails unless it can rule out that the
// unreachable nodes have the only copies: it needs a majority, or half of the nodes and a history.
func (s *Service) pullHistory(ctx context.Context, others []string) error {
	reached, failed := 1, 0
	for _, id := range others { // one at a time, to bound memory
		r := s.sync(ctx, []string{id}, &ringmodv1.SyncFindingsRequest{Pull: true})[0]
		if r.Err != nil {
			failed++
			continue
		}
		reached++
		if err := s.mergeHistory(ctx, r.Value.GetHistory()); err != nil {
			return err
		}
	}
	if reached < failed || reached == failed && s.history.count(time.Time{}) == 0 {
		return errNoQuorum
	}
	return nil
}

func (s *Service) mergeHistory(ctx context.Context, other *ringmodv1.FindingHistory) error {
	if err := s.history.merge(ctx, other); err != nil {
		return err
	}
	s.monitor.recent.Store(int64(s.history.count(time.Now().Add(-newFor))))
	return nil
}

func (s *Service) sync(ctx context.Context, ids []string, req *ringmodv1.SyncFindingsRequest) []fanout.Result[*ringmodv1.SyncFindingsResponse] {
	return fanout.All(ctx, ids, fanout.Call[*ringmodv1.SyncFindingsResponse]{
		Conns: s.cfg.Nodes, Timeout: catalog.NodeTimeout, Logger: s.cfg.Logger,
		Remote: fanout.Unary(ringmodv1.NewImpactServiceClient, ringmodv1.ImpactServiceClient.SyncFindings, req),
	})
}

// SyncFindings implements [ringmodv1.ImpactServiceServer].
func (s *Service) SyncFindings(ctx context.Context, req *ringmodv1.SyncFindingsRequest) (*ringmodv1.SyncFindingsResponse, error) {
	if err := s.mergeHistory(ctx, req.GetHistory()); err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	resp := &ringmodv1.SyncFindingsResponse{HasDatabase: s.cfg.Database.Current() != nil}
	if req.GetPull() {
		resp.History = s.history.proto()
	}
	return resp, nil
}
