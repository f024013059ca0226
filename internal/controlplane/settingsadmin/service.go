// Package settingsadmin is the nodes' side of 'ringmod settings' and 'ringmod token'. It validates a change, describes it, and decides
// which members have confirmed it. Package revisions stores and replicates the result.
package settingsadmin

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// joinWait limits each wait for a node that has just started.
const joinWait = 5 * time.Second

// Service implements SettingsService.
type Service struct {
	ringmodv1.UnimplementedSettingsServiceServer

	Self     string
	Node     *revisions.Node
	Presence *presence.Registry
	Members  *member.Membership
	Private  *privacy.Modules
	Logger   *slog.Logger
	// Standalone is set for a node with its own gateway, to which no other machine can connect.
	Standalone bool

	mu sync.Mutex // held from reading the history until the next revision is in it
}

// SyncSettings implements ringmodv1.SettingsServiceServer.
func (s *Service) SyncSettings(ctx context.Context, req *ringmodv1.SyncSettingsRequest) (*ringmodv1.SyncSettingsResponse, error) {
	return s.Node.Respond(ctx, req), nil
}

// catchUp gets the revisions of all nodes, and returns the nodes that may have others.
func (s *Service) catchUp(ctx context.Context) []string {
	s.awaitJoin(ctx)
	s.awaitView(ctx)
	unreachable := s.Presence.UnfoundNodes()
	for _, r := range s.Node.ExchangeAll(ctx) {
		if r.Err != nil {
			unreachable = append(unreachable, r.ID)
		}
	}
	return sliceutil.Unique(unreachable)
}

// awaitJoin gives a node that has just started on an empty disk time to learn the settings.
func (s *Service) awaitJoin(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, joinWait)
	defer cancel()
	for {
		changed := s.Node.Changed()
		if !s.Node.Summary().GetUnknown() || !work.Await(ctx, changed) {
			return
		}
	}
}

// awaitView waits until the view has each node in the member table. A view follows a join after a short delay, in
// which the new node would be neither asked nor listed.
func (s *Service) awaitView(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, joinWait)
	defer cancel()
	isMissing := func(m member.Status) bool {
		_, inView := s.Members.View().Find(m.Entry.ID)
		return !inView && m.Entry.Role == ring.Node && !m.Entry.State.IsTombstone()
	}
	for {
		changed := s.Members.Changed()
		if !slices.ContainsFunc(s.Members.Members(), isMissing) || !work.Await(ctx, changed) {
			return
		}
	}
}

// currentHistory returns the revisions of all nodes, and the nodes that may have others.
func (s *Service) currentHistory(ctx context.Context) (history revisions.History, unreachable []string, _ error) {
	reports := s.Presence.Survey(ctx)
	unreachable = s.catchUp(ctx)
	history = s.Node.History()
	if len(history) == 0 && (s.Node.Summary().GetUnknown() || len(lostRevisions(history, reports)) > 0) {
		return nil, nil, status.Error(codes.FailedPrecondition, "the node has lost the settings, or has yet to learn them: start the other nodes, restore a backup or apply the files")
	}
	return history, unreachable, nil
}

// GetSettings implements ringmodv1.SettingsServiceServer.
func (s *Service) GetSettings(ctx context.Context, req *ringmodv1.GetSettingsRequest) (*ringmodv1.GetSettingsResponse, error) {
	history, unreachable, err := s.currentHistory(ctx)
	if err != nil {
		return nil, err
	}
	resp := &ringmodv1.GetSettingsResponse{Unreachable: unreachable}
	resp.Current, resp.Merged = history.Current().IDs(), history.IsMerged()
	for _, r := range history {
		r = proto.CloneOf(r)
		r.Replaces, r.Origins, r.Revoked, r.Created = nil, nil, nil, nil
		if resp.GetRevision() == nil && (req.GetNumber() == 0 || req.GetNumber() == r.GetNumber()) {
			if req.GetNumber() == 0 && resp.GetMerged() {
				inForce := history.Effective()
				r.Tokens, r.Rules, r.Urls = inForce.GetTokens(), inForce.GetRules(), inForce.GetUrls()
			}
			r.Tokens = access.Redact(r.GetTokens())
			resp.Revision = proto.CloneOf(r)
		}
		r.Tokens, r.Rules, r.Urls = "", "", nil
		resp.History = append(resp.History, r)
	}
	if resp.GetRevision() == nil && req.GetNumber() != 0 {
		return nil, status.Errorf(codes.NotFound, "revision %d is not stored; 'ringmod settings history' lists those that are", req.GetNumber())
	}
	return resp, nil
}

// ApplySettings implements ringmodv1.SettingsServiceServer.
func (s *Service) ApplySettings(ctx context.Context, req *ringmodv1.ApplySettingsRequest) (_ *ringmodv1.ApplySettingsResponse, err error) {
	defer work.Recover(ctx, s.Logger, "applying settings", &err)
	if err := Normalize(req); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return s.apply(ctx, req, func(b basis) (*plan, error) { return b.plan(req) })
}

// apply stores the revision that makePlan returns, and waits for the members. It uses only the options of req.
func (s *Service) apply(ctx context.Context, req *ringmodv1.ApplySettingsRequest, makePlan func(basis) (*plan, error)) (*ringmodv1.ApplySettingsResponse, error) {
	reports := s.Presence.Survey(ctx) // first, so that the nodes have all that a concurrent command has given the gateways
	unreachable := s.catchUp(ctx)
	unrecorded := s.Node.Unrecorded() // the new revision may displace them
	p, err := s.commit(ctx, basis{reports: reports, unreachable: unreachable}, makePlan, req.GetDryRun())
	if errors.Is(err, errNoToken) {
		return nil, status.Error(codes.NotFound, err.Error())
	} else if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	resp := &ringmodv1.ApplySettingsResponse{
		Number: p.number, Changed: p.entry != nil, Changes: p.changes, CheckedRevision: req.IfRevision != nil, ConfirmedTokens: p.confirmed,
		Notes:    health.RulesNotes(reports, p.content.GetRules() != ""),
		Warnings: slices.Concat(p.warnings, privateWarnings(p.content.GetTokens(), string(s.Private.Patterns()))),
	}
	if req.GetDryRun() {
		resp.Members = sliceutil.Map(unreachable, func(id string) *ringmodv1.SettingsMember { return &ringmodv1.SettingsMember{Id: id} })
		return resp, nil
	}
	log := identity.LogOf(s.Logger, identity.OperatorOf(ctx))
	if resp.GetChanged() {
		log.WarnContext(ctx, "shared settings changed by operator", "revision", resp.GetNumber(), "reason", req.GetReason())
		p.entry.Actor = identity.ActorOf(ctx)
		s.Node.Record(ctx, append([]*ringmodv1.Change{p.entry}, unrecorded...)...)
	}
	if req.GetNewSigningKey() {
		p.key = s.Node.CreateKey(ctx, true)
		log.WarnContext(ctx, "sign-in tokens revoked by operator", "reason", req.GetReason())
		s.Node.Record(ctx, &ringmodv1.Change{
			Kind: changelog.Settings, Subject: "signing key", Detail: "revoked all sign-in tokens", Reason: req.GetReason(), Actor: identity.ActorOf(ctx),
		})
	}
	s.confirm(ctx, p.goal, resp)
	return resp, nil
}

// commit completes from, and stores the revision that makePlan returns for it, unless nothing changes.
func (s *Service) commit(ctx context.Context, from basis, makePlan func(basis) (*plan, error), dryRun bool) (*plan, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	own := s.Node.Summary()
	if own.GetUnknown() && own.GetError() == "" { // only a damaged file is repaired by applying the settings again
		return nil, errors.New("the node has not learned the cluster's settings yet: wait until it is ready, or set --addr to another node")
	}
	from.history, from.damaged = s.Node.History().WithRestored(restoredOnGateways(from.reports)), own.GetUnknown()
	if len(from.unreachable) == 0 { // otherwise a node may have what appears to be lost, so let it conflict
		from.lost = lostRevisions(from.history, from.reports)
	}
	p, err := makePlan(from)
	if err == nil {
		err = p.checkRemovals(from.reports)
	}
	if err != nil {
		return nil, err
	}
	if p.entry != nil && !dryRun {
		p.content.Operator = identity.OperatorOf(ctx)
		s.Node.Merge(ctx, &ringmodv1.SettingsUpdate{Revisions: revisions.History{p.content}, Complete: true})
	}
	return p, nil
}

// lostRevisions returns the IDs and numbers of the revisions that only gateways know.
func lostRevisions(history revisions.History, reports *ringmodv1.StatusResponse) (lost revisions.History) {
	for _, g := range presence.GatewaysWithSettings(reports) {
		for _, id := range g.GetSettings().GetCurrent() {
			if !history.Includes(id) && !lost.Has(id) {
				lost = append(lost, &ringmodv1.SettingsRevision{Id: id, Number: g.GetSettings().GetNumber()})
			}
		}
	}
	return lost
}
