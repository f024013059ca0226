package impact

import (
	"context"
	"slices"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The sections of the result of Uses.
const (
	requirementSection = iota
	readerSection
)

// Uses implements [ringmodv1.ImpactServiceServer].
func (s *Service) Uses(ctx context.Context, req *ringmodv1.UsesRequest) (*ringmodv1.UsesResponse, error) {
	after, err := parsePosition(req.GetPageToken(), "uses")
	if err != nil {
		return nil, err
	}
	m := module.Version{Path: req.GetModule(), Version: req.GetVersion()}
	if module.CheckPath(m.Path) != nil {
		return nil, status.Errorf(codes.InvalidArgument, "invalid module path %.200q: use a full path such as golang.org/x/net", m.Path)
	}
	if m.Version != "" && !isCanonical(m.Version) {
		return nil, status.Errorf(codes.InvalidArgument, "invalid version %.100q: use a full version such as v1.2.3", m.Version)
	}
	ctx = catalog.WithQuery(ctx)
	v := viewer.FromProto(req.GetViewer())
	resp := &ringmodv1.UsesResponse{Coverage: &ringmodv1.Coverage{}, ReadersHidden: !v.Admin, RetentionDays: usage.RetentionDays}
	if !v.CanRead(m.Path) {
		resp.Coverage = coverage.New(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_NO_ACCESS})
	}
	size, last := catalog.PageSize(req.GetPageSize()), after
	// accept reports whether the result at a position belongs on the page.
	accept := func(p position) bool {
		if p.compare(after) <= 0 {
			return false
		}
		if size == 0 {
			resp.NextPageToken = last.token("uses")
			return false
		}
		size, last = size-1, p
		return true
	}

	if after.Section == requirementSection {
		requirements, err := s.requirements(ctx, &ringmodv1.ScanRequirementsRequest{
			Viewer: v.Proto(), Modules: []*ringmodv1.ModuleVersion{toProto(m)}, AllVersions: req.GetAllVersions(),
			From:          &ringmodv1.ModuleVersion{Path: after.Path, Version: after.Version},
			Limit:         uint32(size) + 2, // the version that ended the previous page, and the one that starts the next
			MaxDependents: uint32(size) + 2,
		}, resp.GetCoverage())
		if err != nil {
			return nil, err
		}
		resp.Requirements = sliceutil.Filter(requirements, func(r *ringmodv1.Requirement) bool { return accept(requirementPosition(r)) })
	}
	if !v.Admin || resp.GetNextPageToken() != "" {
		return resp, nil
	}

	var readers []*ringmodv1.VersionReader
	query := &ringmodv1.ListVersionsRequest{Viewer: v.Proto(), Modules: []string{m.Path}, Version: m.Version, InUse: true, Readers: true, Downloads: true}
	err = s.eachVersion(ctx, query, resp.GetCoverage(), func(used *ringmodv1.InventoryVersion) bool {
		for _, r := range used.GetReaders() {
			readers = append(readers, &ringmodv1.VersionReader{Version: used.GetVersion(), Reader: r, Purged: used.GetPurged()})
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(readers, func(a, b *ringmodv1.VersionReader) int { return readerPosition(a).compare(readerPosition(b)) })
	resp.Readers = sliceutil.Filter(readers, func(r *ringmodv1.VersionReader) bool { return accept(readerPosition(r)) })
	return resp, nil
}

func requirementPosition(r *ringmodv1.Requirement) position {
	return position{requirementSection, r.GetBy().GetPath(), r.GetBy().GetVersion(), r.GetRequires().GetPath() + "@" + r.GetRequires().GetVersion()}
}

func readerPosition(r *ringmodv1.VersionReader) position {
	return position{Section: readerSection, Version: r.GetVersion(), Name: r.GetReader().GetName()}
}

// requirements returns the distinct requirements on all nodes, in order. It adds the nodes that
// failed to coverage.
func (s *Service) requirements(ctx context.Context, req *ringmodv1.ScanRequirementsRequest, covered *ringmodv1.Coverage) ([]*ringmodv1.Requirement, error) {
	req.PartialNewest = true
	var all []*ringmodv1.Requirement
	for {
		found, through, err := s.scanNodes(ctx, req, covered)
		if err == nil && !req.GetAllVersions() && len(s.cluster.Nodes()) > 1 {
			found, err = s.dropOutdated(ctx, req, found, covered)
		}
		if err != nil {
			return nil, err
		}
		if all = distinct(append(all, found...)); through == "" || len(dependentsOf(all)) >= int(req.GetMaxDependents()) {
			return all, nil
		}
		req = proto.CloneOf(req) // a local scan that timed out may still be reading it
		req.From = &ringmodv1.ModuleVersion{Path: through}
	}
}

func distinct(all []*ringmodv1.Requirement) []*ringmodv1.Requirement {
	compare := func(a, b *ringmodv1.Requirement) int { return requirementPosition(a).compare(requirementPosition(b)) }
	slices.SortStableFunc(all, compare)
	return slices.CompactFunc(all, func(a, b *ringmodv1.Requirement) bool { return compare(a, b) == 0 })
}

// dependentsOf returns the paths of the modules that have the sorted requirements.
func dependentsOf(all []*ringmodv1.Requirement) []string {
	return slices.Compact(sliceutil.Map(all, func(r *ringmodv1.Requirement) string { return r.GetBy().GetPath() }))
}

// dropOutdated repeats a request for the modules that matched, because a node without a match may
// have a newer version that has dropped the requirement.
func (s *Service) dropOutdated(ctx context.Context, req *ringmodv1.ScanRequirementsRequest, found []*ringmodv1.Requirement, covered *ringmodv1.Coverage) (all []*ringmodv1.Requirement, err error) {
	const maxDependents = 5000 // per request
	for batch := range slices.Chunk(dependentsOf(found), maxDependents) {
		again := proto.CloneOf(req)
		again.Dependents, again.MaxDependents = batch, 0
		if found, _, err = s.scanNodes(ctx, again, covered); err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

// scanNodes sends one request to all nodes and merges the results. If a node may have stopped at
// MaxDependents, they end with the module through.
func (s *Service) scanNodes(ctx context.Context, req *ringmodv1.ScanRequirementsRequest, covered *ringmodv1.Coverage) (all []*ringmodv1.Requirement, through string, err error) {
	type part = *ringmodv1.ScanRequirementsResponse
	results, gaps := catalog.All(ctx, s.cluster,
		func(ctx context.Context) (part, error) { return s.scan(ctx, req, fanout.Progress(ctx)) },
		func(ctx context.Context, conn grpc.ClientConnInterface) (part, error) {
			return scanRemote(ctx, conn, req)
		})
	if err := ctx.Err(); err != nil {
		return nil, "", status.FromContextError(err).Err()
	}
	newest := make(map[string]string)
	for _, r := range results {
		if r.Value.GetRebuilding() {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_INDEX, Member: r.ID})
		}
		found := r.Value.GetRequirements()
		if paths, limit := dependentsOf(found), int(req.GetMaxDependents()); !req.GetAllVersions() && limit > 0 && len(paths) >= limit {
			if last := paths[limit-1]; through == "" || comparePaths(last, through) < 0 {
				through = last
			}
		}
		all = append(all, found...)
		for _, m := range r.Value.GetNewest() {
			if old, ok := newest[m.GetPath()]; !ok || resolve.CompareLatest(m.GetVersion(), old) > 0 {
				newest[m.GetPath()] = m.GetVersion()
			}
		}
	}
	coverage.Merge(covered, coverage.ForViewer(viewer.FromProto(req.GetViewer()).Admin, gaps...))
	if !req.GetAllVersions() {
		all = slices.DeleteFunc(all, func(r *ringmodv1.Requirement) bool {
			return r.GetBy().GetVersion() != newest[r.GetBy().GetPath()] || through != "" && comparePaths(r.GetBy().GetPath(), through) > 0
		})
	}
	return distinct(all), through, nil
}

func scanRemote(ctx context.Context, conn grpc.ClientConnInterface, req *ringmodv1.ScanRequirementsRequest) (*ringmodv1.ScanRequirementsResponse, error) {
	stream, err := ringmodv1.NewImpactServiceClient(conn).ScanRequirements(ctx, req)
	if err != nil {
		return nil, err
	}
	all := &ringmodv1.ScanRequirementsResponse{}
	err = work.Receive(stream.Recv, func(batch *ringmodv1.ScanRequirementsResponse) error {
		fanout.Progress(ctx)()
		all.Rebuilding = all.GetRebuilding() || batch.GetRebuilding()
		all.Requirements = append(all.Requirements, batch.GetRequirements()...)
		all.Newest = append(all.Newest, batch.GetNewest()...)
		return nil
	})
	return all, err
}
