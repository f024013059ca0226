// Package changeadmin decides what becomes an entry in the list of changes, and serves that list. It observes a node's
// admin calls and member table, and a gateway's own files. Package settingsadmin adds the entries for revisions.
//
// A command is recorded after it has taken effect, so a crash can lose its entry. Nodes therefore also infer
// entries from purges, revisions and the member table. A recorded command hides the inferred entries with the same
// event, and entries with the same command, such as the calls of one import, are listed as one.
// Publications, imports and changes of the replication factor cannot be inferred.
//
// A gateway's start is an entry only if its own token file or rules are not already in use, or differ from its last entry
// (rollouts.go). A return to an earlier file is therefore not recorded if a gateway still runs with that file, or if it
// looks like the restart of a gateway that had it. If gateways have different files permanently, restarting all of them
// can add entries.
//
// Only other nodes can notice a lost disk. It is recorded as a join if none remembers the earlier run, or if the node was
// being drained.
package changeadmin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type change = ringmodv1.Change

// Service implements ChangeService, and records the changes that pass through a node.
type Service struct {
	ringmodv1.UnimplementedChangeServiceServer

	Node       *revisions.Node
	Peers      peersync.Cluster
	Membership *member.Membership
	Purges     func() []*ringmodv1.PurgeRecord
	Presence   *presence.Registry
}

// ListChanges implements ringmodv1.ChangeServiceServer.
func (s *Service) ListChanges(ctx context.Context, req *ringmodv1.ListChangesRequest) (*ringmodv1.ListChangesResponse, error) {
	if req.GetLocal() {
		return s.list(req), nil
	}
	gaps := append(s.Presence.Gaps(), s.Node.CatchUp(ctx)...)
	for _, seed := range s.Membership.MissingSeeds() {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: seed})
	}
	resp := s.list(req)
	resp.Coverage = coverage.New(gaps...)
	resp.Damaged = s.Node.Changes().IsDamaged() && len(s.Peers.Others()) == 0
	return resp, nil
}

func (s *Service) list(req *ringmodv1.ListChangesRequest) *ringmodv1.ListChangesResponse {
	inferred := s.inferPurges(req.GetSubject())
	if len(req.GetKinds()) == 0 || slices.Contains(req.GetKinds(), changelog.Settings) {
		inferred = append(inferred, s.Node.Unrecorded()...)
	}
	return s.Node.Changes().List(req, inferred...)
}

// ReportFile implements ringmodv1.ChangeServiceServer.
func (s *Service) ReportFile(ctx context.Context, req *ringmodv1.ReportFileRequest) (*ringmodv1.ReportFileResponse, error) {
	caller, _ := identity.Caller(ctx)
	file := loadedFile{gateway: cmp.Or(caller.ID, req.GetGateway()), flag: req.GetFlag(), digest: req.GetDigest(), loaded: time.Now()}
	if req.GetTime().IsValid() && req.GetTime().AsTime().Before(file.loaded) { // an entry from the future would never be dropped
		file.loaded = req.GetTime().AsTime()
	}
	c := &change{
		Id: req.GetId(), Time: timestamppb.New(file.loaded), Kind: changelog.File,
		Subject: file.gateway + " " + file.flag, Digest: file.digest, Items: req.GetItems(),
	}
	if req.GetStarted() {
		c.Detail = s.describeStart(ctx, file)
		if c.GetDetail() == "" {
			return &ringmodv1.ReportFileResponse{}, nil
		}
	}
	s.Node.Record(ctx, c)
	return &ringmodv1.ReportFileResponse{}, nil
}

// Client calls the ChangeService of any node.
type Client struct {
	Nodes func() []string // the nodes to try, in order
	Conns fanout.Conns
}

const callTimeout = 8 * time.Second

// List calls ListChanges.
func (c Client) List(ctx context.Context, req *ringmodv1.ListChangesRequest) (*ringmodv1.ListChangesResponse, error) {
	return fanout.Any(ctx, c.Nodes(), fanout.Call[*ringmodv1.ListChangesResponse]{
		Conns: c.Conns, Timeout: callTimeout, Hedge: true,
		Remote: fanout.Unary(ringmodv1.NewChangeServiceClient, ringmodv1.ChangeServiceClient.ListChanges, req),
	})
}
