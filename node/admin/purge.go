package admin

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store/inventory"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Purges removes objects from all nodes. *purge.Keeper implements it.
type Purges interface {
	// List returns the purges, newest first.
	List() []*ringmodv1.PurgeRecord
	// Purge records or lifts purges and notifies all nodes. Errors are *cacheapi.Error.
	Purge(ctx context.Context, names []purge.Name, lift bool, text string, force bool) (*ringmodv1.PurgeResponse, error)
	// Explain returns the tombstone that blocks the named target, or nil.
	Explain(name string) *ringmodv1.Tombstone
}

// relistTimeout is short, because a lift has already waited for any node that is down.
const relistTimeout = time.Second

func (s *service) Purge(ctx context.Context, req *ringmodv1.PurgeRequest) (_ *ringmodv1.PurgeResponse, err error) {
	defer s.finish(ctx, "Purge", &err)
	resp := s.cfg.Presence.LiftExtraPurges(ctx, req)
	if resp == nil {
		if resp, err = s.purgeOnNodes(ctx, req); err != nil {
			return nil, err
		}
	}
	s.cfg.Presence.ConfirmPurge(ctx, resp)
	return resp, nil
}

func (s *service) purgeOnNodes(ctx context.Context, req *ringmodv1.PurgeRequest) (*ringmodv1.PurgeResponse, error) {
	names, err := purgeNames(req)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	if len(req.GetText()) > purge.MaxText {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: "the reason is too long: at most 512 bytes"}
	}
	plan := purgePlan{names: names}
	switch m := req.GetModule(); {
	case req.GetLift():
	case req.GetIncludeGoMod():
		plan.published = s.published(ctx, names)
	default:
		plan = s.planPurge(ctx, names, module.Version{Path: m.GetPath(), Version: m.GetVersion()})
	}
	resp, err := s.cfg.Purges.Purge(ctx, plan.names, req.GetLift(), req.GetText(), req.GetForce())
	if m := req.GetModule(); err == nil && req.GetLift() && m.GetVersion() != "" { // cached lists still omit the version
		ctx, cancel := context.WithTimeout(ctx, relistTimeout)
		defer cancel()
		s.invalidateModules(ctx, m.GetPath())
	}
	if held := resp.GetHeld(); held != nil {
		s.describePlan(plan, held)
		if len(held.GetVersions()) == 0 {
			s.suggest(ctx, req, held)
		}
	}
	return resp, err
}

// published returns the archived versions that purging the given names would delete, counting only
// those that were uploaded with Publish rather than fetched from upstream.
func (s *service) published(ctx context.Context, names []purge.Name) []string {
	if s.cfg.Archive == nil || s.cfg.Archive.Secure == nil {
		return nil
	}
	for _, n := range names {
		if n.Prefix || strings.HasSuffix(n.Name, ".zip") || len(names) == 1 {
			versions, gap := s.cfg.Archive.Published(ctx, n.Name, n.Prefix)
			s.gaps.Add(gap)
			return versions
		}
	}
	return nil
}

// previewPurge adds the archived versions to held, and what a purge of n would do.
func (s *service) previewPurge(ctx context.Context, n modname.Name, held *ringmodv1.HeldResponse) {
	if s.cfg.Archived != nil {
		archived, gap := s.cfg.Archived(ctx, n)
		s.gaps.Add(gap)
		var more bool
		held.Versions, more = inventory.Merge(held.GetVersions(), archived)
		held.More = held.GetMore() || more
	}
	m := module.Version{Path: n.Path, Version: n.Version}
	names := []purge.Name{{Name: n.Escaped() + "/", Prefix: true}}
	if !n.Below {
		names, _ = purge.Names(m) // cannot fail, because the caller has validated n
	}
	s.describePlan(s.planPurge(ctx, names, m), held)
}

const purgesPerMessage = 256 // maximum records in a PurgesResponse; documented in admin.proto

func (s *service) Purges(_ *ringmodv1.PurgesRequest, stream grpc.ServerStreamingServer[ringmodv1.PurgesResponse]) (err error) {
	defer s.finish(stream.Context(), "Purges", &err)
	all, gaps := s.cfg.Presence.ExtraPurges(stream.Context())
	for id, up := range s.nodes() {
		if !up {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id})
		}
	}
	all = append(all, s.cfg.Purges.List()...)
	for first := true; first || len(all) > 0; first = false {
		n := min(purgesPerMessage, len(all))
		if err := stream.Send(&ringmodv1.PurgesResponse{Purges: all[:n], Coverage: coverage.New(gaps...)}); err != nil {
			return err
		}
		all = all[n:]
	}
	return nil
}

// suggest handles a purge that matched nothing: it sets held.Near to similar cached names.
func (s *service) suggest(ctx context.Context, req *ringmodv1.PurgeRequest, held *ringmodv1.HeldResponse) {
	text := req.GetTarget()
	if m := req.GetModule(); m != nil {
		text = modname.Name{Path: m.GetPath(), Version: m.GetVersion()}.String()
	} else if dir, ok := strings.CutSuffix(req.GetPrefix(), "/"); ok {
		text = dir + "/..."
	}
	n, err := modname.Parse(text)
	if err != nil {
		return
	}
	n.Target = ""
	ids := slices.DeleteFunc(s.nodeIDs(), func(id string) bool { return slices.Contains(held.GetUnknown(), id) })
	held.Near = s.similarNames(ctx, n, ids)
}

func purgeNames(req *ringmodv1.PurgeRequest) ([]purge.Name, error) {
	var name purge.Name
	switch s := req.GetSubject().(type) {
	case *ringmodv1.PurgeRequest_Module:
		return purge.Names(module.Version{Path: s.Module.GetPath(), Version: s.Module.GetVersion()})
	case *ringmodv1.PurgeRequest_Target:
		name = purge.Name{Name: s.Target}
	case *ringmodv1.PurgeRequest_Prefix:
		name = purge.Name{Name: s.Prefix, Prefix: true}
	default:
		return nil, errNoSubject
	}
	return []purge.Name{name}, name.Check()
}
