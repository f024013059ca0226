// Package listing implements InventoryService, which lists and searches the module versions of a cluster for
// 'ringmod list', the inventory API and the web UI. This is the manual's "inventory"; package internal/store/inventory
// only looks up names on one node for admin commands.
//
// The called node merges the sorted results of all nodes. Each node reads its store's index, its
// pending writes and its tables of archived and downloaded versions, and keeps nothing in memory
// between calls.
//
// A page token is only the last version of the previous page, so any node accepts it, and a version appears once
// even while nodes fail or join. Data that is unavailable is reported as a gap, so that nobody mistakes it for an
// unused module. A gap never reveals a module that the client may not read.
package listing

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/node/archiver"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Kinds of page tokens.
const (
	versionsToken = catalog.VersionsToken
	modulesToken  = "modules"
)

// Disk is a node's index. *store.Disk implements it.
type Disk interface {
	ModulesFrom(from string, limit int) ([]string, error)
	Versions(enough int, paths ...string) ([][]store.Version, error)
	FirstTimes(versions ...string) ([]int64, error)
	Tables() table.DB
}

// Pending is the set of objects that are served but not yet on disk.
type Pending interface {
	Names(prefix string) []string
	Pending(name string) (data []byte, proof store.Proof, ok bool)
}

// Config configures a Service.
type Config struct {
	Cluster *catalog.Cluster
	Disk    Disk
	Pending Pending
	Private *privacy.Modules
	Purges  purge.Versions

	Archive    *archiver.Contents // nil without an archive
	ArchiveURL string
	Downloads  *usage.Replicator // may be nil
	// Licenses returns the licenses of a zip that this node stores. It may be nil.
	Licenses func(module.Version) *ringmodv1.Licenses
	// ArchivedLicenses is like Licenses for a zip that it knows only from the archive.
	ArchivedLicenses func(module.Version) *ringmodv1.Licenses
}

// Service implements ringmodv1.InventoryServiceServer.
type Service struct {
	ringmodv1.UnimplementedInventoryServiceServer

	cfg            Config
	scanTime       time.Duration
	minBatch       int
	recordingSince time.Time
}

// New returns a Service. Call it before the node stores anything, because the first call on a data
// directory marks the start of usage recording.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, scanTime: scanTime, minBatch: minBatch, recordingSince: recordingSince(cfg.Disk.Tables())}
}

func recordingSince(db table.DB) time.Time {
	var since time.Time
	if values, err := db.Get(usage.StateTable, usage.SinceKey); err == nil && since.UnmarshalBinary(values[0]) == nil {
		return since
	}
	since = time.Now().UTC()
	if value, err := since.MarshalBinary(); err == nil {
		// After a failure the next start picks a later time, which only counts more zips as in use.
		_ = db.Apply(table.Put(usage.StateTable, usage.SinceKey, value))
	}
	return since
}

// ListVersions implements ringmodv1.InventoryServiceServer.
func (s *Service) ListVersions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
	after, err := parseToken(req.GetPageToken(), versionsToken)
	if _, invalid := catalog.Pattern(req.GetPattern()); err != nil || invalid != nil {
		return nil, cmp.Or(err, invalid)
	}
	limit, query := catalog.PageSize(req.GetPageSize()), proto.CloneOf(req)
	query.PageSize, query.PageToken = uint32(limit+1), ""
	resp, size := &ringmodv1.ListVersionsResponse{}, 0
	gaps, err := s.walk(ctx, &ringmodv1.ScanInventoryRequest{Query: query}, after, func(v *ringmodv1.InventoryVersion) bool {
		if n := len(resp.GetVersions()); n == limit || size > maxBytes {
			last := resp.GetVersions()[n-1]
			resp.NextPageToken = catalog.Token(versionsToken, last.GetModule(), last.GetVersion())
			return false
		}
		resp.Versions, size = append(resp.Versions, v), size+proto.Size(v)
		return true
	})
	if err == nil && req.GetInUse() && !req.GetDownloads() && len(resp.GetVersions()) > 0 {
		var more []*ringmodv1.Gap
		more, err = s.complete(ctx, req, after, resp.GetVersions())
		gaps = append(gaps, more...)
	}
	if err != nil {
		return nil, err
	}
	for _, v := range resp.GetVersions() {
		if len(v.GetReaders()) >= usage.MaxReaders {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS, Detail: nameOf(v) + " has reached the limit on readers"})
		}
	}
	resp.Coverage = coverage.ForViewer(viewer.FromProto(req.GetViewer()).Admin, gaps...)
	return resp, nil
}

// complete adds what is known to the nodes that store a version but have no record of its use, and
// so left it out of a query for versions in use.
func (s *Service) complete(ctx context.Context, req *ringmodv1.ListVersionsRequest, after position, page []*ringmodv1.InventoryVersion) ([]*ringmodv1.Gap, error) {
	query := &ringmodv1.ListVersionsRequest{Viewer: req.GetViewer(), PageSize: uint32(len(page) + 1), Licenses: req.GetLicenses()}
	scan := &ringmodv1.ScanInventoryRequest{Query: query}
	index := make(map[string]int, len(page))
	for i, v := range page {
		index[nameOf(v)] = i
		query.Modules, scan.Versions = append(query.Modules, v.GetModule()), append(scan.Versions, nameOf(v))
	}
	query.Modules = slices.Compact(query.GetModules())
	return s.walk(ctx, scan, after, func(v *ringmodv1.InventoryVersion) bool {
		if i, ok := index[nameOf(v)]; ok {
			v.InUse, v.Readers = true, page[i].GetReaders()
			page[i] = v
		}
		return true
	})
}

// ListModules implements ringmodv1.InventoryServiceServer.
func (s *Service) ListModules(ctx context.Context, req *ringmodv1.ListModulesRequest) (*ringmodv1.ListModulesResponse, error) {
	after, err := parseToken(req.GetPageToken(), modulesToken)
	if _, invalid := catalog.Pattern(req.GetPattern()); err != nil || invalid != nil {
		return nil, cmp.Or(err, invalid)
	}
	const versionsPerModule, maxRound = 50, 1000 // few modules have more, so one round usually fills the page
	batch := min(maxRound, versionsPerModule*catalog.PageSize(req.GetPageSize()))
	query := &ringmodv1.ListVersionsRequest{Viewer: req.GetViewer(), Pattern: req.GetPattern(), Search: req.GetSearch(), InUse: req.GetInUse(), PageSize: uint32(batch)}
	resp := &ringmodv1.ListModulesResponse{}
	var m *ringmodv1.InventoryModule
	gaps, err := s.walk(ctx, &ringmodv1.ScanInventoryRequest{Query: query, Private: req.GetPrivate()}, after, func(v *ringmodv1.InventoryVersion) bool {
		if v.GetModule() != m.GetModule() {
			if len(resp.GetModules()) == catalog.PageSize(req.GetPageSize()) {
				resp.NextPageToken = catalog.Token(modulesToken, m.GetModule(), "")
				return false
			}
			m = &ringmodv1.InventoryModule{Module: v.GetModule(), Private: v.GetPrivate()}
			resp.Modules = append(resp.Modules, m)
		}
		m.Versions++
		m.LastUsed = later(m.GetLastUsed(), v.GetLastUsed())
		m.Latest = preferredOf(m.GetLatest(), v.GetVersion())
		if v.GetSize() > 0 || v.GetInUse() {
			m.LatestZip = preferredOf(m.GetLatestZip(), v.GetVersion())
		} else {
			m.GoModOnly++
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	resp.Coverage = coverage.ForViewer(viewer.FromProto(req.GetViewer()).Admin, gaps...)
	return resp, nil
}

// preferredOf returns higher, unless lower is of a more stable kind. lower may be empty.
func preferredOf(lower, higher string) string {
	if lower != "" && resolve.Stability(higher) < resolve.Stability(lower) {
		return lower
	}
	return higher
}

func moduleVersion(v *ringmodv1.InventoryVersion) module.Version {
	return module.Version{Path: v.GetModule(), Version: v.GetVersion()}
}
