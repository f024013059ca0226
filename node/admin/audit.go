package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/audit"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Auditor compares this node's cached versions with upstream. *audit.Auditor implements it.
type Auditor interface {
	AuditNow(ctx context.Context, modules []string, report func(audit.Progress) error) error
	List(ctx context.Context, modules []string) []store.Finding
}

const (
	findingsPerMessage = 200 // must not exceed wire.MaxStatTargets, because addUses looks up all findings of a message in one Stat call
	maxAuditNames      = 1000
)

func (s *service) Audit(req *ringmodv1.AuditRequest, stream grpc.ServerStreamingServer[ringmodv1.AuditResponse]) (err error) {
	ctx, cancel := s.withShutdown(stream.Context())
	defer cancel()
	defer s.finish(ctx, "Audit", &err)
	if err := checkAudit(req.GetModules()); err != nil {
		return err
	}
	if req.GetLocal() {
		return s.auditLocal(ctx, req, stream.Send)
	}
	var mu sync.Mutex
	send := func(r *ringmodv1.AuditResponse) error {
		s.addUses(ctx, r.GetFindings())
		mu.Lock()
		defer mu.Unlock()
		return stream.Send(r)
	}
	for r := range relay(ctx, s, s.nodeIDs(), s.auditCall(req), send) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if last := r.Value; !last.GetDone() { // the node's stream ended early, so report that in a final message on its behalf
			if err := send(&ringmodv1.AuditResponse{
				NodeId: r.ID, Looked: last.GetLooked(), Total: last.GetTotal(), Troubled: last.GetTroubled(), Trouble: last.GetTrouble(),
				Done: true, Error: detailOf(cmp.Or(r.Err, errMismatch)),
			}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *service) auditCall(req *ringmodv1.AuditRequest) streamCall[ringmodv1.AuditResponse] {
	call := streamCall[ringmodv1.AuditResponse]{
		local: func(ctx context.Context, send func(*ringmodv1.AuditResponse) error) error {
			return s.auditLocal(ctx, req, send)
		},
		remote: func(ctx context.Context, client ringmodv1.AdminServiceClient, _ string) (grpc.ServerStreamingClient[ringmodv1.AuditResponse], error) {
			return client.Audit(ctx, &ringmodv1.AuditRequest{Modules: req.GetModules(), Now: req.GetNow(), Local: true})
		},
		valid: func(r *ringmodv1.AuditResponse, id string) bool {
			return r.GetNodeId() == id && len(r.GetFindings()) <= findingsPerMessage
		},
	}
	if !req.GetNow() {
		call.timeout = callTimeout
	}
	return call
}

func checkAudit(modules []string) error {
	if len(modules) > maxAuditNames {
		return malformed("too many modules: name at most 1000, or none to audit all")
	}
	for _, m := range modules {
		if err := CheckModules(m); err != nil {
			return malformed(err.Error())
		}
	}
	return nil
}

func (s *service) auditLocal(ctx context.Context, req *ringmodv1.AuditRequest, send func(*ringmodv1.AuditResponse) error) error {
	last := &ringmodv1.AuditResponse{NodeId: s.cfg.Self}
	next := func() *ringmodv1.AuditResponse {
		return &ringmodv1.AuditResponse{NodeId: s.cfg.Self, Looked: last.GetLooked(), Total: last.GetTotal(), Troubled: last.GetTroubled(), Trouble: last.GetTrouble()}
	}
	if req.GetNow() {
		s.operatorLog(ctx).InfoContext(ctx, "audit requested", "modules", len(req.GetModules()))
		err := s.cfg.Auditor.AuditNow(ctx, req.GetModules(), func(p audit.Progress) error {
			last = &ringmodv1.AuditResponse{
				NodeId: s.cfg.Self, Looked: uint32(p.Looked), Total: uint32(p.Total), Troubled: uint32(p.Troubled), Trouble: wire.Line(p.Trouble),
			}
			return send(last)
		})
		if err != nil {
			return auditError(err)
		}
	}
	findings := sliceutil.Map(s.cfg.Auditor.List(ctx, req.GetModules()), func(f store.Finding) *ringmodv1.AuditFinding { return findingOf(f, time.Now()) })
	for batch := range slices.Chunk(findings, findingsPerMessage) {
		r := next()
		r.Findings = batch
		if err := send(r); err != nil {
			return err
		}
	}
	r := next()
	r.Done = true
	return send(r)
}

func auditError(err error) error {
	switch {
	case errors.Is(err, audit.ErrBusy):
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), Err: err}
	case errors.Is(err, audit.ErrOffline):
		return &cacheapi.Error{Reason: cacheapi.NotCached, Text: err.Error(), Err: err}
	default:
		return err
	}
}

func findingOf(f store.Finding, now time.Time) *ringmodv1.AuditFinding {
	t, _ := target.Parse(f.Name) // an invalid name yields an empty module
	out := &ringmodv1.AuditFinding{
		Target: f.Name, Module: &ringmodv1.ModuleVersion{Path: t.Path, Version: t.Version},
		OldCommit: f.Old, NewCommit: f.New, Repository: f.Repository, Ref: f.Ref, Source: f.Source, Text: wire.Line(f.Text),
		FirstSeenAge: durationpb.New(max(0, now.Sub(f.First))), LookedAge: durationpb.New(max(0, now.Sub(f.Looked))),
	}
	if !f.IsOpen() {
		out.ClosedAge = durationpb.New(max(0, now.Sub(f.Closed)))
	}
	return out
}

// addUses sets the recent request count and last use of each finding's target, across all nodes.
func (s *service) addUses(ctx context.Context, findings []*ringmodv1.AuditFinding) {
	v := s.cfg.Membership.View()
	var targets []target.Target
	for _, f := range findings {
		t, err := target.Parse(f.GetTarget())
		if err != nil {
			return // the node sent an invalid target
		}
		targets = append(targets, t)
	}
	if v == nil || len(targets) == 0 {
		return
	}
	for _, holdings := range s.holdings(ctx, v, targets) {
		for i, f := range findings {
			c := holdings[i].GetCopy()
			f.Uses += c.GetUses()
			if used := c.GetUsedAge(); used != nil && (f.GetUsedAge() == nil || used.AsDuration() < f.GetUsedAge().AsDuration()) {
				f.UsedAge = used
			}
		}
	}
}

// MergeFindings returns one finding per target, sorted by target. It keeps the most recently
// checked finding, and gives it the earliest first-seen time of all findings for that target.
func MergeFindings(all []*ringmodv1.AuditFinding) []*ringmodv1.AuditFinding {
	byTarget := make(map[string]*ringmodv1.AuditFinding, len(all))
	for _, f := range all {
		old := byTarget[f.GetTarget()]
		switch {
		case old == nil:
			byTarget[f.GetTarget()] = f
			continue
		case f.GetLookedAge().AsDuration() < old.GetLookedAge().AsDuration():
			f, old = old, f
			byTarget[old.GetTarget()] = old
		}
		if f.GetFirstSeenAge().AsDuration() > old.GetFirstSeenAge().AsDuration() {
			old.FirstSeenAge = f.GetFirstSeenAge()
		}
	}
	return slices.SortedFunc(maps.Values(byTarget), func(a, b *ringmodv1.AuditFinding) int { return cmp.Compare(a.GetTarget(), b.GetTarget()) })
}

// CheckModules returns a user-facing error unless arg is a module path or a "prefix/..." pattern.
func CheckModules(arg string) error {
	path, below := strings.CutSuffix(arg, "/...")
	err := module.CheckPath(path)
	if err != nil && below {
		err = module.CheckImportPath(path) // a bare host is a valid prefix but not a module path
	}
	return err
}
