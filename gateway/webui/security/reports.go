package security

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// A live update reuses a report for liveAge, or for retryAge if it failed or is partial.
	liveAge  = time.Minute
	retryAge = 15 * time.Second
	// Every request reuses a report with more than maxFindings, for largeAgeFactor times as long as it took.
	largeAgeFactor = 20

	// These limits keep the page from competing with downloads for memory and CPU.
	maxReports   = 16
	maxFindings  = 10_000 // per report
	maxQueries   = 2
	queueTimeout = 5 * time.Second
	queryTimeout = 5 * time.Minute
)

var errBusy = status.Error(codes.Unavailable, "too many queries are running: retry in a few seconds")

// reports runs the cluster-wide query, and shares its result among viewers with equal permissions.
type reports struct {
	catalog Catalog
	log     *slog.Logger
	recent  lru.Cache[string, result]
	running singleflight.Group
	slots   chan struct{}
}

type result struct {
	report  *report
	err     error
	expires time.Time
}

func newReports(c Catalog, log *slog.Logger) *reports {
	return &reports{catalog: c, log: log, recent: lru.New[string, result](maxReports), slots: make(chan struct{}, maxQueries)}
}

// get returns the report for the viewer in ctx. Only live updates reuse a small one, so a
// reload shows a download or a purge immediately.
func (r *reports) get(ctx context.Context, db *vulndb.Snapshot, f filter, live bool) (*report, error) {
	v := viewer.FromContext(ctx)
	key := fmt.Sprintf("%q %t %q %s", v.Read, v.Admin, f, db.Meta().Digest)
	if last, ok := r.recent.Get(key); ok && (live || last.err == nil && last.report.Omitted > 0) && time.Now().Before(last.expires) {
		return last.report, last.err
	}
	done := r.running.DoChan(key, func() (_ any, err error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout)
		defer cancel()
		defer work.Recover(ctx, r.log, "listing vulnerable versions", &err) // DoChan would end the process
		found, err := r.query(ctx, db, f)
		age := liveAge
		if err != nil || found.Coverage.GetPartial() {
			age = retryAge
		}
		if err == nil && found.Omitted > 0 {
			age = max(age, largeAgeFactor*time.Since(found.Checked))
		}
		r.recent.Add(key, result{found, err, time.Now().Add(age)})
		return found, err
	})
	select {
	case shared := <-done:
		found, _ := shared.Val.(*report)
		return found, shared.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// query reads all findings, because the catalog orders them by module path rather than by urgency.
func (r *reports) query(ctx context.Context, db *vulndb.Snapshot, f filter) (*report, error) {
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-time.After(queueTimeout):
		return nil, errBusy
	}
	found := &report{Coverage: &ringmodv1.Coverage{}, Checked: time.Now()}
	b := builder{report: found, db: db, ids: map[string]bool{}}
	var findings []*ringmodv1.VulnFinding // one per module
	for token := ""; ; {
		result, err := r.catalog.Vulns(ctx, &ringmodv1.VulnsRequest{Pattern: f.Pattern, Id: f.ID, PageSize: catalog.MaxPageSize, PageToken: token})
		if err != nil {
			return nil, err
		}
		resp, covered := result.Partial()
		coverage.Merge(found.Coverage, covered)
		for _, finding := range resp.GetFindings() {
			if b.last == nil || b.last.Module != finding.GetModule() {
				findings = append(findings, &ringmodv1.VulnFinding{Module: finding.GetModule()})
			}
			b.add(finding)
		}
		found.Withdrawn = resp.GetWithdrawn()
		if token = resp.GetNextPageToken(); token == "" {
			break
		}
	}
	b.finish()
	var err error
	found.Unused, _, err = catalog.Unused(f.Pattern, findings, found.Coverage, func(req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
		result, err := r.catalog.ListVersions(ctx, req)
		resp, _ := result.Partial() // Unused reads the coverage
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	return found, nil
}
