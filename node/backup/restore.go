package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const maxClockSkew = time.Hour

// Restore implements ringmodv1.BackupServiceServer. Ages, download records and the replication factor are
// stored on this node, which replicates them as usual. The rest goes to every node before the call returns.
func (s *Service) Restore(ctx context.Context, req *ringmodv1.RestoreRequest) (_ *ringmodv1.RestoreResponse, err error) {
	defer work.Recover(ctx, s.Logger, "restoring a backup", &err)
	part := req.GetPart()
	if req.GetLocal() {
		err := cmp.Or(s.Patterns.Restore(part.GetPrivate()), s.restoreFindings(part), s.Vanity.Merge(part.GetVanity()))
		return &ringmodv1.RestoreResponse{StoresVanity: true}, wire.OperatorStatus(ctx, s.Logger, err)
	}
	if h := part.GetHeader(); h != nil {
		if err := s.checkHeader(h, req.GetForce()); err != nil {
			return nil, status.Error(codes.FailedPrecondition, "nothing was restored: "+err.Error())
		}
		identity.LogOf(s.Logger, identity.OperatorOf(ctx)).InfoContext(ctx, "restoring a backup")
	}
	if r := part.GetSettings(); r != nil {
		return s.restoreSettings(ctx, r)
	}
	if b := part.GetChanges(); b != nil {
		return s.restoreChanges(ctx, b), nil
	}
	conflicts, err := s.Records.Conflicts(ctx, part.GetAges())
	if err != nil {
		return nil, wire.OperatorStatus(ctx, s.Logger, err)
	}
	if err := s.restoreReplicated(ctx, part); err != nil {
		return nil, wire.OperatorStatus(ctx, s.Logger, err)
	}
	ids, added := append(peersync.IDs(s.Peers.Others()), s.Peers.Self), s.Patterns.Unconfigured(part.GetPrivate())
	results := purge.Send(ctx, s.Conns, ids, tombstonesOf(part))
	if added != "" || len(part.GetFindings()) > 0 || part.GetVanity() != nil {
		share := &ringmodv1.BackupResponse{Time: part.GetTime(), Private: added, Findings: part.GetFindings(), Vanity: part.GetVanity()}
		results = append(results, callAll(ctx, s.Conns, ids, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			return storeOn(ctx, conn, share)
		})...)
	}
	var gaps []*ringmodv1.Gap
	for _, r := range results {
		if r.Err != nil {
			gaps = append(gaps, unreachable(r.ID))
		}
	}
	return &ringmodv1.RestoreResponse{Coverage: coverage.New(gaps...), AddedPrivate: added, StoresVanity: true, StoresHistory: true, Conflicts: conflicts}, nil
}

func (s *Service) restoreSettings(ctx context.Context, r *ringmodv1.SettingsRevision) (*ringmodv1.RestoreResponse, error) {
	s.Settings.Restore(ctx, r)
	saved := s.Settings.SavedSummary(ctx)
	if saved.GetError() != "" {
		return nil, status.Error(codes.Internal, saved.GetError())
	}
	covered := coverage.New(s.exchangeSettings(ctx)...)
	return &ringmodv1.RestoreResponse{Coverage: covered, StoresVanity: true, StoresSettings: true, RestoredSettings: saved.GetRestored()}, nil
}

func (s *Service) restoreChanges(ctx context.Context, b *ringmodv1.ChangeBatch) *ringmodv1.RestoreResponse {
	s.Settings.Changes().Add(b.GetChanges()...)
	gaps := s.exchangeSettings(ctx)
	if err := s.Settings.Changes().Save(ctx); err != nil { // the parts that follow matter more, and the node tries again
		s.Logger.WarnContext(ctx, "cannot save the list of changes", "err", err)
		gaps = append(gaps, unreachable(s.Peers.Self))
	}
	return &ringmodv1.RestoreResponse{Coverage: coverage.New(gaps...), StoresVanity: true, StoresHistory: true}
}

// storeOn makes one node merge the state that Restore sends to every node.
func storeOn(ctx context.Context, conn grpc.ClientConnInterface, part *ringmodv1.BackupResponse) error {
	_, err := ringmodv1.NewBackupServiceClient(conn).Restore(ctx, &ringmodv1.RestoreRequest{Part: part, Local: true})
	return err
}

func (s *Service) checkHeader(h *ringmodv1.BackupHeader, force bool) error {
	const fix = "; use --force to merge it anyway"
	taken, origin := h.GetTime().AsTime(), s.Usage.Ledger().GetOrigin()
	switch {
	case s.Membership.Entry().State != ring.Active:
		return errors.New("the node is joining or leaving; wait until it is ready, or use another one")
	case time.Until(taken) > maxClockSkew:
		return fmt.Errorf("the backup is dated %s, which is in the future; correct the node's clock", taken.Format(time.RFC3339))
	case force:
		return nil
	case h.GetCluster() != s.Cluster:
		return fmt.Errorf("the backup is of cluster %.64q, not %q"+fix, h.GetCluster(), s.Cluster)
	case h.GetKeySeries() != s.KeySeries:
		return errors.New("the backup is of a cluster with other keys" + fix)
	case s.KeySeries == "" && origin != h.GetOrigin() && origin < taken.UnixMilli():
		return errors.New("the backup is of another cluster with the same name, which ran at the same time as this one" + fix)
	}
	return nil
}

func (s *Service) restoreReplicated(ctx context.Context, part *ringmodv1.BackupResponse) (err error) {
	if part.GetReplicas() > 0 && s.Membership.Entry().Replicas.Generation == 0 { // any setting in the cluster is at least as new
		err = s.Membership.SetReplicas(ctx, int(part.GetReplicas()))
	}
	if err == nil && part.GetAges() != nil {
		err = s.Records.Restore(ctx, part.GetAges())
	}
	if err == nil && part.GetExportedTrees() != nil {
		err = s.Trees.Restore(ctx, part.GetExportedTrees())
	}
	if err == nil && part.GetDaily() != nil {
		err = s.Daily.Restore(ctx, part.GetDaily())
	}
	if err == nil && part.GetUsage() != nil {
		err = s.Usage.Restore(ctx, part.GetUsage())
	}
	return err
}

// tombstonesOf returns the tombstones of part with their present ages. A purge that has expired becomes a
// lift: it must not delete what has been stored since, but must still end the record of the purged content.
func tombstonesOf(part *ringmodv1.BackupResponse) []*ringmodv1.Tombstone {
	for _, p := range part.GetTombstones() {
		p.Age = durationpb.New(p.GetAge().AsDuration() + max(0, time.Since(part.GetTime().AsTime())))
		t, err := purge.Decode(p) // the nodes refuse an invalid one
		if err == nil && !purge.Restore(purge.State{Tombstones: []purge.Tombstone{t}}).Purged(p.GetName()) {
			p.Lifted = true
		}
	}
	return part.GetTombstones()
}

func callAll(ctx context.Context, conns fanout.Conns, ids []string, call func(context.Context, grpc.ClientConnInterface) error) []fanout.Result[struct{}] {
	return fanout.All(ctx, ids, fanout.Call[struct{}]{
		Conns: conns, Timeout: nodeTimeout,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (struct{}, error) {
			return struct{}{}, call(ctx, conn)
		},
	})
}

// restoreFindings stores the findings of the versions that this node audits, unless it has checked them since.
func (s *Service) restoreFindings(part *ringmodv1.BackupResponse) error {
	at := func(age *durationpb.Duration) time.Time { return part.GetTime().AsTime().Add(-age.AsDuration()) }
	for _, p := range part.GetFindings() {
		if t, err := target.Parse(p.GetTarget()); err != nil || !s.Audits(t) || s.Purges.Purged(p.GetTarget()) {
			continue
		}
		f := store.Finding{
			Name: p.GetTarget(), Old: p.GetOldCommit(), New: p.GetNewCommit(), Repository: p.GetRepository(), Ref: p.GetRef(), Source: p.GetSource(), Text: p.GetText(),
			First: at(p.GetFirstSeenAge()), Looked: at(p.GetLookedAge()),
		}
		if p.GetClosedAge() != nil {
			f.Closed = at(p.GetClosedAge())
		}
		if old, err := s.Findings.Finding(f.Name); err == nil && !old.Looked.Before(f.Looked) {
			continue
		}
		if err := s.Findings.PutFinding(f); err != nil {
			return err
		}
	}
	return nil
}
