package treelink

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	treesTable   = "exported-trees" // an ExportedTrees message per database name
	maxEstimated = 64
	callTimeout  = 10 * time.Second
	syncInterval = 10 * time.Minute
)

// Service implements BundleService on a node.
type Service struct {
	ringmodv1.UnimplementedBundleServiceServer

	Databases []sumdb.Spec
	Heads     sumdb.Heads
	Walk      func(ctx context.Context, prefix string, visit func(store.Entry) bool) error // of the node's store
	Tables    table.DB
	Peers     peersync.Cluster

	mu sync.Mutex // serializes updates of the table
}

// SyncTrees implements ringmodv1.BundleServiceServer.
func (s *Service) SyncTrees(ctx context.Context, req *ringmodv1.SyncTreesRequest) (*ringmodv1.SyncTreesResponse, error) {
	database := req.GetTrees().GetDatabase()
	i := slices.IndexFunc(s.Databases, func(db sumdb.Spec) bool { return db.Name == database })
	if i < 0 {
		return nil, status.Errorf(codes.NotFound, "the node does not use the checksum database %.100q", database)
	}
	if head := req.GetTrees().GetHead(); len(head) > 0 && !IsSigned(head, s.Databases[i].Key) {
		return nil, status.Error(codes.InvalidArgument, "the tree head is not signed with the database's key")
	}
	trees, err := s.add(s.Databases[i], req.GetTrees())
	if err != nil {
		return nil, wire.Status(err)
	}
	latest, err := s.Heads.Head(database)
	if err != nil || !IsSigned(latest, s.Databases[i].Key) {
		latest = nil
	}
	if req.GetEstimate() && len(trees.GetHead()) == 0 {
		trees.Head = latest
		if trees.Sizes, err = s.estimate(ctx, database); err != nil {
			return nil, wire.Status(err)
		}
	}
	return &ringmodv1.SyncTreesResponse{Trees: trees, Latest: latest}, nil
}

// IsSigned reports whether head is signed by the database with the given verifier key.
func IsSigned(head []byte, key string) bool {
	verifier, err := note.NewVerifier(key)
	if err == nil {
		_, err = note.Open(head, note.VerifierList(verifier))
	}
	return err == nil
}

// add merges trees, which may be nil, into the record of a database, and returns the result.
func (s *Service) add(db sumdb.Spec, trees *ringmodv1.ExportedTrees) (*ringmodv1.ExportedTrees, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows, err := s.Tables.Get(treesTable, db.Name)
	if err != nil {
		return nil, err
	}
	stored := &ringmodv1.ExportedTrees{}
	if proto.Unmarshal(rows[0], stored) != nil || !IsSigned(stored.GetHead(), db.Key) { // the key may have changed
		stored = nil
	}
	merged := Merge(db.Name, stored, trees)
	if slices.Equal(merged.GetSizes(), stored.GetSizes()) {
		return merged, nil
	}
	row, err := proto.Marshal(merged)
	if err != nil {
		return nil, err
	}
	return merged, s.Tables.Apply(table.Put(treesTable, db.Name, row))
}

// estimate returns the sizes of the last trees that the node has seen, judging by its partial tiles.
// They substitute for exports that were not recorded, such as those of release 0.5.0.
func (s *Service) estimate(ctx context.Context, database string) (sizes []int64, err error) {
	prefix := "sumdb/" + database + "/"
	err = s.Walk(ctx, prefix+"tile/", func(e store.Entry) bool {
		tile, err := tlog.ParseTilePath(strings.TrimPrefix(e.Name, prefix))
		if err == nil && tile.L >= 0 && tile.W < 1<<tileHeight {
			sizes = append(sizes, (tile.N<<tileHeight+int64(tile.W))<<(tileHeight*tile.L))
		}
		return true
	})
	return largest(sizes, maxEstimated), err
}

// Each calls visit with the record of each database that has one.
func (s *Service) Each(visit func(*ringmodv1.ExportedTrees) error) error {
	var errs []error
	for _, db := range s.Databases {
		trees, err := s.add(db, nil)
		if err == nil && len(trees.GetHead()) > 0 {
			err = visit(trees)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Restore merges a record from a backup, and passes it to the other nodes.
func (s *Service) Restore(ctx context.Context, trees *ringmodv1.ExportedTrees) error {
	req := &ringmodv1.SyncTreesRequest{Trees: trees}
	if _, err := s.SyncTrees(ctx, req); err != nil {
		return unlessOtherDatabase(err)
	}
	_, _ = Sync(ctx, s.Peers.Nodes, s.Peers.UsableIDs(), req) // Run makes up for a failure
	return nil
}

// Run sends the records to nodes that may have missed an export, until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	exchange := func(ctx context.Context, peer ring.Member) error {
		return s.Each(func(trees *ringmodv1.ExportedTrees) error {
			_, err := Sync(ctx, s.Peers.Nodes, []string{peer.ID}, &ringmodv1.SyncTreesRequest{Trees: trees})
			return unlessOtherDatabase(err)
		})
	}
	s.Peers.Run(ctx, peersync.Loop{Task: "exported-trees", Exchange: exchange, Retry: callTimeout, Sample: syncInterval})
	return nil
}

// unlessOtherDatabase returns an error of SyncTrees, unless it means that the node has no use for the trees.
func unlessOtherDatabase(err error) error {
	if code := status.Code(err); code == codes.NotFound || code == codes.InvalidArgument {
		return nil
	}
	return err
}

// Sync sends req to the nodes and merges their responses. It fails only if all of them fail.
func Sync(ctx context.Context, conns fanout.Conns, ids []string, req *ringmodv1.SyncTreesRequest) (*ringmodv1.SyncTreesResponse, error) {
	var parts []*ringmodv1.ExportedTrees
	var latest []byte
	err := fanout.ErrNoNode
	for _, r := range fanout.All(ctx, ids, fanout.Call[*ringmodv1.SyncTreesResponse]{
		Conns: conns, Timeout: callTimeout,
		Remote: fanout.Unary(ringmodv1.NewBundleServiceClient, ringmodv1.BundleServiceClient.SyncTrees, req),
	}) {
		if err = r.Err; err == nil {
			parts, latest = append(parts, r.Value.GetTrees()), Newer(latest, r.Value.GetLatest())
		}
	}
	if len(parts) == 0 {
		return nil, err
	}
	return &ringmodv1.SyncTreesResponse{Trees: Merge(req.GetTrees().GetDatabase(), parts...), Latest: latest}, nil
}

// NewestHead returns the newest signed tree head that another reachable node has for a database, or nil.
func NewestHead(ctx context.Context, peers peersync.Cluster, database string) []byte {
	resp, _ := Sync(ctx, peers.Nodes, peers.UsableIDs(), &ringmodv1.SyncTreesRequest{Trees: Merge(database)})
	return resp.GetLatest()
}
