package listing

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type scanResult = fanout.Result[*ringmodv1.ScanInventoryResponse]

// walk visits the matching versions of all nodes that follow after, in order, until visit returns false.
func (s *Service) walk(ctx context.Context, req *ringmodv1.ScanInventoryRequest, after position,
	visit func(*ringmodv1.InventoryVersion) bool,
) (gaps []*ringmodv1.Gap, err error) {
	query := req.GetQuery()
	admin := viewer.FromProto(query.GetViewer()).Admin
	for {
		// A local scan that timed out may still be reading the previous request.
		round := &ringmodv1.ScanInventoryRequest{Query: query, Versions: req.GetVersions(), Private: req.GetPrivate(), After: after.proto(), AcceptClaims: true, Licenses: query.GetLicenses()}
		results, failed := catalog.All(ctx, s.cfg.Cluster,
			func(ctx context.Context) (*ringmodv1.ScanInventoryResponse, error) {
				return s.ScanInventory(ctx, round)
			},
			func(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.ScanInventoryResponse, error) {
				return ringmodv1.NewInventoryServiceClient(conn).ScanInventory(ctx, round)
			})
		if err := ctx.Err(); err != nil {
			return nil, status.FromContextError(err).Err()
		}
		gaps = slices.Concat(gaps, failed, reportedGaps(results))
		if needsRecords(query) {
			gaps = append(gaps, lostDownloads(results, len(failed))...)
		}
		versions, through := merge(results, after, admin)
		for _, v := range versions {
			v.Purged = v.GetPurged() || s.cfg.Purges.CheckVersion(moduleVersion(v)) != nil
			if (!v.GetPurged() || query.GetDownloads()) && !visit(v) {
				return gaps, nil
			}
		}
		if after = through; after.path == "" {
			return gaps, nil
		}
	}
}

// reportedGaps returns the gaps in the sources of the nodes that responded. One listing per archive is enough.
func reportedGaps(results []scanResult) (gaps []*ringmodv1.Gap) {
	for _, r := range results {
		if url := r.Value.GetArchive(); url != "" && !slices.ContainsFunc(results, func(o scanResult) bool {
			return o.Value.GetArchive() == url && o.Value.GetArchiveListed()
		}) {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_ARCHIVE})
		}
		if r.Value.GetRebuilding() {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_INDEX, Member: r.ID})
		}
	}
	return gaps
}

// needsRecords reports whether the result of a query depends on download records.
func needsRecords(q *ringmodv1.ListVersionsRequest) bool {
	return q.GetInUse() || q.GetReaders() && viewer.FromProto(q.GetViewer()).Admin
}

// lostDownloads returns the gaps in the download records. failed is the number of nodes that did not respond.
func lostDownloads(results []scanResult, failed int) (gaps []*ringmodv1.Gap) {
	ledgers := slices.Repeat([]*ringmodv1.DownloadLedger{nil}, failed)
	var archived int64
	for _, r := range results {
		ledgers = append(ledgers, usage.UnpackLedger(r.Value.GetLedger(), r.Value.GetClaims()))
		if t := r.Value.GetOldestArchived(); t != 0 {
			archived = min(t, cmp.Or(archived, t))
		}
		if r.Value.GetRecordsRefused() {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS, Member: r.ID, Detail: "no node can store new records; check the disk of " + r.ID})
		}
	}
	return append(gaps, usage.Losses(ledgers, archived)...)
}

// merge combines the nodes' versions up to the earliest position at which a node stopped, and
// returns that position. It is zero if all nodes reached the end.
func merge(results []scanResult, after position, admin bool) (versions []*ringmodv1.InventoryVersion, through position) {
	for _, r := range results {
		p, ok := positionOf(r.Value.GetThrough().GetModule(), r.Value.GetThrough().GetVersion())
		if ok && p.compare(after) > 0 && (through.path == "" || p.compare(through) < 0) {
			through = p
		}
	}
	type entry struct {
		at position
		v  *ringmodv1.InventoryVersion
	}
	var entries []entry
	index := map[position]*ringmodv1.InventoryVersion{}
	for _, r := range results {
		var at position
		for _, v := range r.Value.GetVersions() {
			if v.GetModule() != at.path {
				at, _ = positionOf(v.GetModule(), "")
			}
			at.version = v.GetVersion()
			if through.path != "" && at.compare(through) > 0 {
				break
			}
			if admin && v.GetReplicas() > 0 {
				v.Nodes = []string{r.ID}
			}
			if known := index[at]; known != nil {
				combine(known, v)
			} else {
				index[at] = v
				entries = append(entries, entry{at, v})
			}
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return a.at.compare(b.at) })
	for _, e := range entries {
		e.v.Readers = latestReaders(e.v.GetReaders())
		versions = append(versions, e.v)
	}
	return versions, through
}

// combine adds what another node knows about a version to v.
func combine(v, o *ringmodv1.InventoryVersion) {
	size, replicas := max(v.GetSize(), o.GetSize()), v.GetReplicas()+o.GetReplicas()
	first, last := earlier(v.GetFirstSeen(), o.GetFirstSeen()), later(v.GetLastUsed(), o.GetLastUsed())
	purged := v.GetPurged() && o.GetPurged() // a node that stores the version again knows better
	licenses := v.GetLicenses()
	if completeness(o.GetLicenses()) > completeness(licenses) {
		licenses = o.GetLicenses()
	}
	v.FirstSeen, v.LastUsed, v.Licenses = nil, nil, nil
	proto.Merge(v, o) // appends the lists and sets the flags
	v.Size, v.Replicas, v.FirstSeen, v.LastUsed, v.Purged, v.Licenses = size, replicas, first, last, purged, licenses
}

// completeness ranks the results of replicas. One that is pending may still succeed where another has failed.
func completeness(l *ringmodv1.Licenses) int {
	if licensescan.IsFinal(l.GetStatus()) {
		return 3
	}
	return 1 + slices.Index([]ringmodv1.LicenseStatus{licensescan.Failed, licensescan.Pending}, l.GetStatus())
}

// latestReaders keeps the last day of each reader, most recent first.
func latestReaders(readers []*ringmodv1.Reader) []*ringmodv1.Reader {
	if len(readers) < 2 {
		return readers
	}
	slices.SortFunc(readers, func(a, b *ringmodv1.Reader) int {
		return cmp.Or(strings.Compare(b.GetLastDay(), a.GetLastDay()), strings.Compare(a.GetName(), b.GetName()))
	})
	return sliceutil.UniqueBy(readers, (*ringmodv1.Reader).GetName)
}

// earlier returns the earlier of two times, ignoring nil.
func earlier(a, b *timestamppb.Timestamp) *timestamppb.Timestamp {
	if a == nil || b != nil && b.AsTime().Before(a.AsTime()) {
		return b
	}
	return a
}

// later returns the later of two times, ignoring nil.
func later(a, b *timestamppb.Timestamp) *timestamppb.Timestamp {
	if a == nil || b != nil && b.AsTime().After(a.AsTime()) {
		return b
	}
	return a
}
