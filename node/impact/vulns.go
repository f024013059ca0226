package impact

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxVersions = 20_000 // in a request

// Vulns implements [ringmodv1.ImpactServiceServer].
func (s *Service) Vulns(ctx context.Context, req *ringmodv1.VulnsRequest) (*ringmodv1.VulnsResponse, error) {
	after, err := parsePosition(req.GetPageToken(), "vulns")
	if err != nil {
		return nil, err
	}
	if err := checkVersions(req.GetVersions()); err != nil {
		return nil, err
	}
	ctx = catalog.WithQuery(ctx)
	q := vulnQuery{viewer: viewer.FromProto(req.GetViewer())}
	if q.pattern, err = catalog.Pattern(req.GetPattern()); err != nil {
		return nil, err
	}
	if q.db, err = s.cfg.Database.Snapshot(ctx); errors.Is(err, vulndb.ErrDisabled) {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	} else if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	resp := &ringmodv1.VulnsResponse{Coverage: coverage.ForViewer(q.viewer.SeesCauses(), q.db.Gaps()...), Database: q.db.Info(time.Now())}
	if id := req.GetId(); id != "" {
		if q.records = s.lookup(q, id); len(q.records) == 0 {
			if err := coverage.Check(resp.GetCoverage()); err != nil {
				return nil, status.Errorf(codes.Unavailable, "record %.100q was not found, but the vulnerability database is incomplete: %v", id, err)
			}
			return nil, status.Errorf(codes.NotFound, "the vulnerability database (modified %s) has no record %.100q: check the identifier; a recent advisory may not be included yet",
				q.db.Meta().Modified.UTC().Format(time.DateOnly), id)
		}
		resp.Withdrawn = !slices.ContainsFunc(q.records, func(r *vulndb.Record) bool { return !withdrawn(q.db, r) })
	}

	// A page token repeats the first page's total, so that later pages need not list all versions.
	size := catalog.PageSize(req.GetPageSize())
	var counted uint64
	if id, total, ok := strings.Cut(after.Name, " "); ok {
		if counted, err = strconv.ParseUint(total, 10, 32); err != nil {
			return nil, catalog.ErrToken
		}
		after.Name, q.from, q.limit = id, module.Version{Path: after.Path, Version: after.Version}, size
	}
	var (
		affected []module.Version
		gaps     []*ringmodv1.Gap
	)
	add := func(m module.Version) {
		if matches := q.matches(m); len(matches) > 0 {
			resp.Total += uint32(len(matches))
			affected, gaps = append(affected, m), append(gaps, vulndb.MatchGaps(matches)...)
		}
		if len(affected) > 4*catalog.MaxPageSize { // the versions at both ends may add nothing to the page
			affected = sortedFrom(affected, after)
			affected, gaps = affected[:min(len(affected), size+2)], coverage.New(gaps...).GetGaps()
		}
	}
	if len(req.GetVersions()) > 0 {
		resp.Unchecked = q.eachGiven(req.GetVersions(), add)
		if resp.GetUnchecked() > 0 {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_NO_ACCESS})
		}
	} else if err := s.eachInUse(ctx, q, resp.GetCoverage(), func(m module.Version, _ bool) { add(m) }); err != nil {
		return nil, err
	}
	coverage.Merge(resp.GetCoverage(), coverage.ForViewer(q.viewer.Admin, gaps...))
	resp.Total = cmp.Or(uint32(counted), resp.GetTotal())
	findings, more := q.page(affected, after, size)
	if err := s.addUsers(ctx, q.viewer, findings, after, resp.GetCoverage()); err != nil {
		return nil, err
	}
	total := 0
	for i, f := range findings {
		if total += proto.Size(f); total > maxPageBytes && i > 0 {
			findings, more = findings[:i], true
			break
		}
	}
	resp.Findings = findings
	if more {
		last := findings[len(findings)-1]
		name := fmt.Sprintf("%s %d", last.GetId(), resp.GetTotal())
		resp.NextPageToken = position{Path: last.GetModule(), Version: last.GetVersion(), Name: name}.token("vulns")
	}
	return resp, nil
}

func checkVersions(versions []*ringmodv1.ModuleVersion) error {
	if len(versions) > maxVersions {
		return status.Errorf(codes.InvalidArgument, "%d versions exceed the limit of %d: split the request", len(versions), maxVersions)
	}
	for i, m := range versions {
		// Unlike CheckPath, this accepts a path that is only usable with a replace directive.
		if module.CheckImportPath(m.GetPath()) != nil {
			return status.Errorf(codes.InvalidArgument, "versions[%d]: invalid module path %.200q", i, m.GetPath())
		}
		if !isCanonical(m.GetVersion()) {
			return status.Errorf(codes.InvalidArgument, "versions[%d]: invalid version %.100q: use a full version such as v1.2.3", i, m.GetVersion())
		}
	}
	return nil
}

func isCanonical(version string) bool {
	return semver.IsValid(version) && module.CanonicalVersion(version) == version
}

// lookup returns the records with an identifier, except those that are only about private modules
// that the viewer cannot read.
func (s *Service) lookup(q vulnQuery, id string) []*vulndb.Record {
	records := slices.DeleteFunc(q.db.Lookup(id), func(r *vulndb.Record) bool {
		return len(r.Modules) > 0 && !slices.ContainsFunc(r.Modules, func(path string) bool {
			return q.viewer.CanRead(path) || !s.cfg.Private.Contains(path)
		})
	})
	// The aliases of a hidden record must not confirm its identifier.
	if !slices.ContainsFunc(records, func(r *vulndb.Record) bool { return r.HasID(id) }) {
		return nil
	}
	return records
}

func withdrawn(db *vulndb.Snapshot, r *vulndb.Record) bool {
	_, compressed := db.Record(r.ID)
	var doc struct{ Withdrawn *time.Time }
	z, err := gzip.NewReader(bytes.NewReader(compressed))
	return err == nil && json.NewDecoder(z).Decode(&doc) == nil && doc.Withdrawn != nil && doc.Withdrawn.Before(time.Now())
}

// vulnQuery selects findings.
type vulnQuery struct {
	db      *vulndb.Snapshot
	viewer  viewer.Viewer
	pattern string
	records []*vulndb.Record // nil for all records

	// If limit is not 0, only the versions starting at from are needed, and only for limit+1 further findings.
	from  module.Version
	limit int
}

func (q vulnQuery) inPattern(path string) bool {
	return module.MatchPrefixPatterns(q.pattern, path)
}

func (q vulnQuery) matches(m module.Version) []vulndb.Match {
	return slices.DeleteFunc(q.db.Affecting(m.Path, m.Version), func(match vulndb.Match) bool {
		return q.records != nil && !slices.ContainsFunc(q.records, func(r *vulndb.Record) bool { return r.ID == match.ID })
	})
}

// eachGiven visits each selected version once, and returns the number that the viewer cannot read.
func (q vulnQuery) eachGiven(versions []*ringmodv1.ModuleVersion, visit func(module.Version)) (unchecked uint32) {
	seen := make(map[module.Version]bool)
	for _, v := range versions {
		m := fromProto(v)
		switch {
		case seen[m] || !q.inPattern(m.Path):
		case q.viewer.CanRead(m.Path):
			visit(m)
		default:
			unchecked++
		}
		seen[m] = true
	}
	return unchecked
}

// eachInUse visits the versions in use of the modules that can have findings, including purged ones.
func (s *Service) eachInUse(ctx context.Context, q vulnQuery, covered *ringmodv1.Coverage, visit func(m module.Version, purged bool)) error {
	query := &ringmodv1.ListVersionsRequest{Viewer: q.viewer.Proto(), Pattern: q.pattern, InUse: true, Downloads: true}
	var paths []string
	paths, query.AnySpelling = q.db.Modules(q.records)
	if q.limit > 0 {
		query.PageToken = catalog.Token(catalog.VersionsToken, q.from.Path, q.from.Version)
		q.eachGiven([]*ringmodv1.ModuleVersion{toProto(q.from)}, func(m module.Version) { visit(m, false) })
	}
	seen := make(map[module.Version]bool) // two spellings of a path may be in different requests
	const maxModules = 5000               // per request
	for batch := range slices.Chunk(paths, maxModules) {
		query.Modules = batch
		findings := 0
		err := s.eachVersion(ctx, query, covered, func(v *ringmodv1.InventoryVersion) bool {
			m := module.Version{Path: v.GetModule(), Version: v.GetVersion()}
			if !seen[m] {
				visit(m, v.GetPurged())
			}
			if query.GetAnySpelling() && len(paths) > maxModules {
				seen[m] = true
			}
			if q.limit > 0 {
				findings += len(q.matches(m))
			}
			return findings <= q.limit
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// sortedFrom sorts versions and returns those at or after a position.
func sortedFrom(versions []module.Version, p position) []module.Version {
	compare := func(a, b module.Version) int {
		if a.Path != b.Path {
			return comparePaths(a.Path, b.Path)
		}
		return resolve.Compare(a.Version, b.Version)
	}
	slices.SortFunc(versions, compare)
	start, _ := slices.BinarySearchFunc(versions, module.Version{Path: p.Path, Version: p.Version}, compare)
	return versions[start:]
}

// page returns up to size findings after a position, and whether more follow. It sorts affected.
func (q vulnQuery) page(affected []module.Version, after position, size int) (findings []*ringmodv1.VulnFinding, more bool) {
	for _, m := range sortedFrom(affected, after) {
		for _, match := range q.matches(m) {
			if m.Path == after.Path && m.Version == after.Version && match.ID <= after.Name {
				continue
			}
			if len(findings) == size {
				return findings, true
			}
			findings = append(findings, &ringmodv1.VulnFinding{
				Id: match.ID, Aliases: match.Aliases, Summary: match.Summary, Reviewed: match.Reviewed, Malware: match.Malware,
				Module: m.Path, Version: m.Version, Fixed: match.Fixed, Packages: match.Packages, Uncertain: match.Uncertain,
			})
		}
	}
	return findings, false
}

// addUsers sets the last use, the readers and the dependents of the sorted findings that follow a position.
func (s *Service) addUsers(ctx context.Context, v viewer.Viewer, findings []*ringmodv1.VulnFinding, after position, covered *ringmodv1.Coverage) error {
	if len(findings) == 0 {
		return nil
	}
	byVersion := make(map[module.Version][]*ringmodv1.VulnFinding)
	list := &ringmodv1.ListVersionsRequest{Viewer: v.Proto(), Readers: v.Admin, Downloads: true}
	scan := &ringmodv1.ScanRequirementsRequest{Viewer: v.Proto(), MaxDependents: math.MaxInt32}
	for _, f := range findings {
		m := module.Version{Path: f.GetModule(), Version: f.GetVersion()}
		if byVersion[m] == nil {
			scan.Modules = append(scan.Modules, toProto(m))
			list.Modules = append(list.Modules, m.Path)
		}
		byVersion[m] = append(byVersion[m], f)
	}
	list.Modules = slices.Compact(list.GetModules())
	// A module can have thousands of versions before and after those of the page.
	if module.CheckPath(after.Path) == nil && byVersion[module.Version{Path: after.Path, Version: after.Version}] == nil {
		list.PageToken = catalog.Token(catalog.VersionsToken, after.Path, after.Version)
	}
	last := findings[len(findings)-1]
	var (
		requirements []*ringmodv1.Requirement
		scanned      ringmodv1.Coverage
		scanning     errgroup.Group
	)
	scanning.Go(func() (err error) {
		requirements, err = s.requirements(ctx, scan, &scanned)
		return err
	})
	err := s.eachVersion(ctx, list, covered, func(used *ringmodv1.InventoryVersion) bool {
		for _, f := range byVersion[module.Version{Path: used.GetModule(), Version: used.GetVersion()}] {
			f.LastUsed, f.Readers, f.Purged = used.GetLastUsed(), used.GetReaders(), used.GetPurged()
		}
		return used.GetModule() != last.GetModule() || used.GetVersion() != last.GetVersion()
	})
	err = cmp.Or(err, scanning.Wait())
	coverage.Merge(covered, &scanned)
	for _, r := range requirements {
		for _, f := range byVersion[fromProto(r.GetRequires())] {
			f.RequiredBy = append(f.RequiredBy, r.GetBy())
		}
	}
	return err
}
