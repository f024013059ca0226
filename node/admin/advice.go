package admin

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const maxAdvice = 100 // maximum number of audit findings, and of retractions, in an Explain response

// startAdvice starts collecting m's open audit findings, deprecation and retractions, without
// contacting upstream. The returned function waits for them for up to callTimeout.
func (s *service) startAdvice(ctx context.Context, v *ring.View, m *ringmodv1.ModuleVersion) (wait func() ([]*ringmodv1.AuditFinding, *ringmodv1.Advice)) {
	var findings []*ringmodv1.AuditFinding
	var advice *ringmodv1.Advice
	if m == nil {
		return func() ([]*ringmodv1.AuditFinding, *ringmodv1.Advice) { return nil, nil }
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	var wg sync.WaitGroup
	for _, task := range []func(){
		func() { findings = s.openFindings(ctx, m) },
		func() { advice = s.advice(ctx, v, m) },
	} {
		wg.Go(func() {
			defer work.Recover(ctx, s.cfg.Logger, "serving an admin request", nil, "about", m.GetPath())
			task()
		})
	}
	return func() ([]*ringmodv1.AuditFinding, *ringmodv1.Advice) {
		wg.Wait()
		cancel()
		return findings, advice
	}
}

func (s *service) openFindings(ctx context.Context, m *ringmodv1.ModuleVersion) []*ringmodv1.AuditFinding {
	req := &ringmodv1.AuditRequest{Modules: []string{m.GetPath()}, Local: true}
	var mu sync.Mutex
	var all []*ringmodv1.AuditFinding
	for r := range relay(ctx, s, s.nodeIDs(), s.auditCall(req), func(r *ringmodv1.AuditResponse) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, r.GetFindings()...)
		return nil
	}) {
		if r.Err != nil {
			s.noteFailure(ctx, r.ID, r.Err)
		}
	}
	all = slices.DeleteFunc(MergeFindings(all), func(f *ringmodv1.AuditFinding) bool {
		return f.GetClosedAge() != nil || m.GetVersion() != "" && f.GetModule().GetVersion() != m.GetVersion()
	})
	all = all[:min(len(all), maxAdvice)]
	s.addUses(ctx, all)
	return all
}

// advice returns the deprecation notice and the retractions that apply to m. They are read from the
// cached go.mod of the module's latest version.
func (s *service) advice(ctx context.Context, v *ring.View, m *ringmodv1.ModuleVersion) *ringmodv1.Advice {
	a := &ringmodv1.Advice{}
	list, err := target.ForModule(m.GetPath(), target.List)
	if err != nil {
		return a
	}
	versions, err := s.readCached(ctx, v, list)
	if err != nil {
		return a
	}
	resolved := resolve.FromList(m.GetPath(), versions, func(version string, file resolve.Files) []byte {
		t, err := file.Target(m.GetPath(), version)
		if err != nil {
			return nil
		}
		data, _ := s.readCached(ctx, v, t)
		return data
	})
	a.Latest = resolved.Authority()
	data := resolved.Read(a.GetLatest(), resolve.Mod)
	if data == nil || len(data) > 1<<20 { // missing, or too large: parsing with comments takes about 35 times the file's size in memory
		return a
	}
	f, err := modfile.ParseLax("go.mod", data, nil)
	if err != nil {
		return a
	}
	a.Known = true
	if f.Module != nil {
		a.Deprecated = wire.Line(f.Module.Deprecated)
	}
	for _, r := range f.Retract {
		if len(a.GetRetractions()) < maxAdvice && retractionApplies(r, m.GetVersion()) {
			a.Retractions = append(a.Retractions, &ringmodv1.Retraction{Low: r.Low, High: r.High, Rationale: wire.Line(r.Rationale)})
		}
	}
	return a
}

// retractionApplies reports whether r covers version. It returns true if version is empty.
func retractionApplies(r *modfile.Retract, version string) bool {
	return version == "" || semver.IsValid(version) && resolve.Covers(r.VersionInterval, version)
}

var errNotCached = errors.New("not cached on any reachable node")

// readCached reads t from the node that has the newest copy.
func (s *service) readCached(ctx context.Context, v *ring.View, t target.Target) ([]byte, error) {
	holder, newest := "", (*ringmodv1.Copy)(nil)
	for id, holdings := range s.holdings(ctx, v, []target.Target{t}) {
		c := holdings[0].GetCopy()
		if c != nil && (newest == nil || c.GetAge().AsDuration() < newest.GetAge().AsDuration()) {
			holder, newest = id, c
		}
	}
	if newest == nil {
		return nil, errNotCached
	}
	obj, err := s.peek(ctx, holder, t)
	return cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
}

func (s *service) peek(ctx context.Context, id string, t target.Target) (*cacheapi.Object, error) {
	req := cacheapi.Request{Target: t, Mode: cacheapi.Peek, Unused: true}
	if id == s.cfg.Self {
		return s.cfg.Filler.Get(ctx, req)
	}
	conn, err := s.cfg.Conns.Conn(id)
	if err != nil {
		return nil, err
	}
	return wire.Get(ctx, conn, req, wire.Options{Node: id})
}
