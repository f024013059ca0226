// Package backup collects and restores the state of a cluster that cannot be fetched again.
//
// Each kind of state merges in any order and any number of times, so a backup is the concatenation of what
// the nodes have, in the messages that they exchange. See docs/operate/backup.md.
//
// A restore refuses the backup of another cluster. Package admincmd reads and
// writes the file. Between backups, this package also sends each node's vanity records to the other nodes.
package backup

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/catalog/daily"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/audit"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	nodeTimeout = 6 * time.Second // without progress; less than the command's default timeout
	batchSize   = 256             // tombstones per part
)

// Service implements BackupService on a node.
type Service struct {
	ringmodv1.UnimplementedBackupServiceServer

	Cluster, KeySeries string // see BackupHeader
	Peers              peersync.Cluster
	Conns              fanout.Conns // also reaches this node
	Membership         *member.Membership
	Presence           *presence.Registry
	Purges             *purge.Set
	Settings           *revisions.Node
	Records            *recordlog.Log
	Usage              *usage.Replicator
	Daily              *daily.Keeper
	Patterns           *clusterstate.State
	Vanity             goimport.Store
	Trees              *treelink.Service
	Findings           audit.Findings
	Audits             func(target.Target) bool // see audit.Config.Mine
	Logger             *slog.Logger
}

// Backup implements ringmodv1.BackupServiceServer.
func (s *Service) Backup(req *ringmodv1.BackupRequest, stream grpc.ServerStreamingServer[ringmodv1.BackupResponse]) (err error) {
	ctx := stream.Context()
	defer work.Recover(ctx, s.Logger, "making a backup", &err)
	var pacer work.Pacer
	send := func(part *ringmodv1.BackupResponse) error {
		part.Time = timestamppb.Now()
		return cmp.Or(stream.Send(part), pacer.Pause(ctx))
	}
	if req.GetLocal() {
		_, err := s.sendLocal(ctx, req.GetAgeDigests(), send)
		return cmp.Or(wire.OperatorStatus(ctx, s.Logger, err), send(&ringmodv1.BackupResponse{Coverage: coverage.New(s.Presence.Gaps()...), AllVanity: true}))
	}
	identity.LogOf(s.Logger, identity.OperatorOf(ctx)).InfoContext(ctx, "backup requested")
	header := &ringmodv1.BackupHeader{Cluster: s.Cluster, KeySeries: s.KeySeries, Origin: s.Usage.Ledger().GetOrigin(), Time: timestamppb.Now()}
	if err := send(&ringmodv1.BackupResponse{Header: header}); err != nil {
		return err
	}
	gaps, others := append(s.Presence.Gaps(), s.exchangeSettings(ctx)...), s.Peers.Others()
	for _, r := range s.Settings.History() { // newest first, so that a restore never enforces a replaced one
		if err := send(&ringmodv1.BackupResponse{Settings: r}); err != nil {
			return err
		}
	}
	if err := s.Settings.Changes().Backup(func(b *ringmodv1.ChangeBatch) error { return send(&ringmodv1.BackupResponse{Changes: b}) }); err != nil {
		return err
	}
	ages, err := s.sendLocal(ctx, nil, send)
	if err != nil {
		return wire.OperatorStatus(ctx, s.Logger, err)
	}
	forward := func(part *ringmodv1.BackupResponse) error {
		gaps, part.Coverage = append(gaps, part.GetCoverage().GetGaps()...), nil
		return send(part)
	}
	for _, m := range others {
		if err := s.relay(ctx, m.ID, ages, forward); err != nil {
			gaps = append(gaps, unreachable(m.ID))
			_ = send(&ringmodv1.BackupResponse{}) // shows progress; the last call reports a failure
		}
	}
	return send(&ringmodv1.BackupResponse{Coverage: coverage.New(gaps...), AllVanity: true})
}

// relay passes on the state of another node.
func (s *Service) relay(ctx context.Context, id string, ages []uint64, send func(*ringmodv1.BackupResponse) error) error {
	conn, err := s.Conns.Conn(id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(nodeTimeout, cancel)
	defer idle.Stop()
	stream, err := ringmodv1.NewBackupServiceClient(conn).Backup(ctx, &ringmodv1.BackupRequest{Local: true, AgeDigests: ages})
	if err != nil {
		return err
	}
	return work.Receive(stream.Recv, func(part *ringmodv1.BackupResponse) error {
		idle.Stop()
		defer idle.Reset(nodeTimeout)
		return send(part)
	})
}

// sendLocal sends this node's state, restrictions first. See recordlog.Log.Backup for the digests.
func (s *Service) sendLocal(ctx context.Context, have []uint64, send func(*ringmodv1.BackupResponse) error) (ages []uint64, err error) {
	err = send(&ringmodv1.BackupResponse{Private: s.Patterns.All(), Replicas: uint32(s.Membership.Entry().Replicas.Count)})
	tombstones, _ := s.Purges.News(0)
	for batch := range slices.Chunk(tombstones, batchSize) {
		err = cmp.Or(err, send(&ringmodv1.BackupResponse{Tombstones: batch}))
	}
	if err := cmp.Or(err, s.sendFindings(ctx, send)); err != nil {
		return nil, err
	}
	if err := s.Vanity.Export(time.Time{}, func(p *ringmodv1.PlaceResponse) error { return send(&ringmodv1.BackupResponse{Vanity: p}) }); err != nil {
		return nil, err
	}
	if err := s.Trees.Each(func(t *ringmodv1.ExportedTrees) error { return send(&ringmodv1.BackupResponse{ExportedTrees: t}) }); err != nil {
		return nil, err
	}
	if err := s.Daily.Backup(func(r *ringmodv1.DailyRecords) error { return send(&ringmodv1.BackupResponse{Daily: r}) }); err != nil {
		return nil, err
	}
	if ages, err = s.Records.Backup(ctx, have, func(e *ringmodv1.AgeEvidence) error { return send(&ringmodv1.BackupResponse{Ages: e}) }); err != nil {
		return nil, err
	}
	return ages, s.Usage.Backup(func(r *ringmodv1.RecordUsageRequest) error { return send(&ringmodv1.BackupResponse{Usage: r}) })
}

func (s *Service) sendFindings(ctx context.Context, send func(*ringmodv1.BackupResponse) error) error {
	conn, err := s.Conns.Conn(s.Peers.Self)
	if err != nil {
		return err
	}
	stream, err := ringmodv1.NewAdminServiceClient(conn).Audit(ctx, &ringmodv1.AuditRequest{Local: true})
	if err != nil {
		return err
	}
	return work.Receive(stream.Recv, func(r *ringmodv1.AuditResponse) error {
		return send(&ringmodv1.BackupResponse{Findings: r.GetFindings()})
	})
}

func unreachable(id string) *ringmodv1.Gap {
	return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id}
}

// exchangeSettings gives this node the revisions and changes of all others and the reverse, and returns those that it missed.
func (s *Service) exchangeSettings(ctx context.Context) []*ringmodv1.Gap {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return s.Settings.CatchUp(ctx)
}
