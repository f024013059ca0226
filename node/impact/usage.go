package impact

import (
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// usageDays is the period of Usage, including today. It is that of the traffic in a status.
const usageDays = 30

// Auditor is the upstream audit of one node. *audit.Auditor implements it.
type Auditor interface {
	// Gone returns the versions whose source no longer has them.
	Gone(context.Context) []module.Version
}

// Usage implements [ringmodv1.ImpactServiceServer].
func (s *Service) Usage(ctx context.Context, _ *ringmodv1.UsageRequest) (*ringmodv1.UsageResponse, error) {
	ctx = catalog.WithQuery(ctx)
	results, gaps := catalog.All(ctx, s.cluster, func(ctx context.Context) ([]module.Version, error) { return s.cfg.Auditor.Gone(ctx), nil }, goneAt)
	gone := map[module.Version]bool{}
	for _, r := range results {
		for _, m := range r.Value {
			gone[m] = true
		}
	}
	resp, readers := &ringmodv1.UsageResponse{Coverage: coverage.New(gaps...)}, map[string]bool{}
	firstDay := time.Now().UTC().AddDate(0, 0, 1-usageDays).Format(time.DateOnly)
	query := &ringmodv1.ListVersionsRequest{InUse: true, Readers: true, Downloads: true}
	err := s.eachVersion(ctx, query, resp.GetCoverage(), func(v *ringmodv1.InventoryVersion) bool {
		isUsed := false
		for _, r := range v.GetReaders() {
			if r.GetLastDay() >= firstDay {
				isUsed, readers[r.GetName()] = true, true
			}
		}
		if isUsed && !v.GetPurged() && gone[module.Version{Path: v.GetModule(), Version: v.GetVersion()}] {
			resp.GoneVersions++
		}
		return true
	})
	delete(readers, "") // clients without a token
	resp.Readers = uint32(len(readers))
	return resp, err
}

// goneAt is like Auditor.Gone for another node.
func goneAt(ctx context.Context, conn grpc.ClientConnInterface) (gone []module.Version, _ error) {
	stream, err := ringmodv1.NewAdminServiceClient(conn).Audit(ctx, &ringmodv1.AuditRequest{Local: true})
	for err == nil {
		var resp *ringmodv1.AuditResponse
		resp, err = stream.Recv()
		for _, f := range resp.GetFindings() {
			if f.GetClosedAge() == nil && f.GetNewCommit() == "" {
				gone = append(gone, module.Version{Path: f.GetModule().GetPath(), Version: f.GetModule().GetVersion()})
			}
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	return gone, nil
}
