// Package impact reports which module versions in use have known vulnerabilities, and who uses a module.
//
// It is the nodes' side of 'ringmod vuln' and 'ringmod uses'. It also checks the versions in use
// periodically, and logs each new finding once. Package vulndb decides whether a record affects a version,
// and package usage records downloads.
package impact

import (
	"cmp"
	"context"
	"log/slog"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// maxPageBytes ends a page of findings early, to stay below the message limit of gRPC.
const maxPageBytes = 2 << 20

// Database provides the vulnerability database.
type Database interface {
	// Snapshot loads the database if necessary.
	Snapshot(ctx context.Context) (*vulndb.Snapshot, error)
	// Current returns the database, or nil if it is not loaded.
	Current() *vulndb.Snapshot
}

// Inventory lists the versions in the whole cluster.
type Inventory interface {
	ListVersions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error)
}

// Objects is the node's store.
type Objects interface {
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
	Open(ctx context.Context, name string) (*store.Object, error)
}

// Config configures a Service. Only Private, Presence and Metrics are optional.
type Config struct {
	Self      string
	View      func() *ring.View
	Nodes     fanout.Conns
	Database  Database
	Inventory Inventory
	Auditor   Auditor
	Objects   Objects
	Tables    table.DB
	Private   *privacy.Modules
	Presence  catalog.Presence
	Purges    purge.Versions
	Metrics   prometheus.Registerer
	Logger    *slog.Logger
}

// Service implements [ringmodv1.ImpactServiceServer].
type Service struct {
	ringmodv1.UnimplementedImpactServiceServer

	cfg     Config
	cluster *catalog.Cluster // not shared, so that a slow scan does not exclude a node from other queries
	files   fileCache
	history history
	monitor monitor
}

// New returns a Service. Call [Service.Run] to monitor for new findings.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, files: fileCache{objects: cfg.Objects, limit: maxCacheBytes}, history: history{tables: cfg.Tables, log: cfg.Logger}}
	s.cluster = &catalog.Cluster{Self: cfg.Self, View: cfg.View, Conns: cfg.Nodes, Logger: cfg.Logger, Presence: cfg.Presence}
	s.registerMetrics()
	return s
}

// eachVersion visits the pages of an inventory query, until visit returns false, and adds their gaps to covered.
func (s *Service) eachVersion(ctx context.Context, query *ringmodv1.ListVersionsRequest, covered *ringmodv1.Coverage, visit func(*ringmodv1.InventoryVersion) bool) error {
	req := proto.CloneOf(query)
	req.PageSize = catalog.MaxPageSize
	for more := true; more; more = req.GetPageToken() != "" {
		resp, err := s.cfg.Inventory.ListVersions(ctx, req)
		if err != nil {
			return err
		}
		coverage.Merge(covered, resp.GetCoverage())
		for _, v := range resp.GetVersions() {
			if !visit(v) {
				return nil
			}
		}
		req.PageToken = resp.GetNextPageToken()
	}
	return nil
}

// position is the sort key of a result. A page token encodes the position of the page's last result.
type position struct {
	Section             int
	Path, Version, Name string
}

func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(p.Section, q.Section), comparePaths(p.Path, q.Path), resolve.Compare(p.Version, q.Version), strings.Compare(p.Name, q.Name))
}

func (p position) token(kind string) string {
	return catalog.Token(kind, strconv.Itoa(p.Section), p.Path, p.Version, p.Name)
}

// parsePosition returns the position after which a page starts.
func parsePosition(token, kind string) (position, error) {
	fields, err := catalog.ParseToken(token, kind, 4)
	if err != nil || token == "" {
		return position{}, err
	}
	section, err := strconv.Atoi(fields[0])
	if err != nil || section < 0 || section > readerSection || !utf8.ValidString(fields[1]) || !utf8.ValidString(fields[2]) {
		return position{}, catalog.ErrToken
	}
	return position{section, fields[1], fields[2], fields[3]}, nil
}

// comparePaths orders module paths as the store's index does. The empty path is first.
func comparePaths(a, b string) int {
	if a == b || a == "" || b == "" {
		return strings.Compare(a, b)
	}
	return strings.Compare(indexPrefix(a), indexPrefix(b))
}

func indexPrefix(path string) string { return target.Escape(path + separator) }

func toProto(m module.Version) *ringmodv1.ModuleVersion {
	return &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version}
}

func fromProto(m *ringmodv1.ModuleVersion) module.Version {
	return module.Version{Path: m.GetPath(), Version: m.GetVersion()}
}
