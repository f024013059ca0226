package rules

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxRecord = 4 << 20

// oldGateway checks private versions with a gateway that predates CheckRulesRequest.private. Its
// rules/check route would ask public hosts about them, so only routes that fetch nothing are used.
type oldGateway struct {
	*gatewayclient.Client

	rules  *policy.Rules    // nil for the gateway's own
	direct privacy.Patterns // GONOPROXY
	result *ringmodv1.CheckRulesResponse
}

// check adds the outcome for m to g.result.
func (g oldGateway) check(ctx context.Context, m module.Version) error {
	decide := g.decideLocally
	if g.rules == nil {
		decide = g.decideByRequest
	}
	d, known, err := decide(ctx, m)
	switch {
	case err != nil:
		return err
	case !known:
		coverage.Merge(g.result.GetCoverage(), coverage.New(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_PRIVATE}))
	case d != nil:
		g.result.Decisions = append(g.result.Decisions, d)
	}
	return nil
}

// decideByRequest makes a cached-only request for the zip, and reads the decision that the gateway
// has recorded for it. A 404 shows that no deny or vulnerable rule objects, but is also the response
// for an undated version that is not cached.
func (g oldGateway) decideByRequest(ctx context.Context, m module.Version) (_ *ringmodv1.PolicyDecision, known bool, _ error) {
	zip, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nil, false, err
	}
	status, _, err := g.request(ctx, http.MethodHead, "cached-only/"+zip.String())
	if err != nil {
		return nil, false, err
	}
	denied := status == http.StatusForbidden
	if !denied && status != http.StatusOK && status != http.StatusNotFound {
		return nil, false, nil
	}
	recent := &ringmodv1.ListDecisionsResponse{}
	if err := g.Call(ctx, "rules/decisions", map[string]string{"pattern": m.Path}, nil, recent); err != nil {
		return nil, false, err
	}
	i := slices.IndexFunc(recent.GetDecisions(), func(d *ringmodv1.PolicyDecision) bool {
		return d.GetModule() == m.Path && d.GetVersion() == m.Version && d.GetDenied() == denied
	})
	if i < 0 { // another gateway behind the same address may have the decision
		return nil, !denied, nil
	}
	d := recent.GetDecisions()[i]
	d.Time, d.Count, d.Reader = nil, 0, ""
	if policy.IsUndated(d) {
		return nil, !denied, nil
	}
	return d, true, nil
}

// decideLocally evaluates g.rules with the gateway's vulnerability records.
func (g oldGateway) decideLocally(ctx context.Context, m module.Version) (_ *ringmodv1.PolicyDecision, known bool, err error) {
	rules, facts := g.rules.For(m.Path), policy.Facts{Now: time.Now(), Private: g.direct.Match(m.Path)}
	known = true
	if g.rules.UsesVulnDB() && !g.result.GetDatabaseMissing() {
		if facts.Vulns, known, err = g.matches(ctx, m); err != nil {
			return nil, false, err
		}
		known = known || !rules.NeedsVulns(m.Version)
	}
	if !facts.Private && rules.NeedsAge(m.Version, facts) {
		facts.Private = g.storesAsPrivate(ctx, m.Path)
	}
	switch d := rules.Decide(m.Version, facts); {
	case d.Kind == policy.MinAge && d.Exception == "":
		return nil, known && !d.Denied, nil
	case d.Kind == 0:
		return nil, known, nil
	default:
		return d.Proto(m), known || d.Denied, nil
	}
}

// storesAsPrivate reports whether the inventory shows that the cluster treats a module as private.
func (g oldGateway) storesAsPrivate(ctx context.Context, path string) bool {
	resp := &ringmodv1.ListModulesResponse{}
	return g.Call(ctx, "modules", map[string]string{"pattern": path}, nil, resp) == nil &&
		slices.ContainsFunc(resp.GetModules(), func(m *ringmodv1.InventoryModule) bool { return m.GetModule() == path && m.GetPrivate() })
}

// matches returns the records that affect m, and reports whether these are all of them.
func (g oldGateway) matches(ctx context.Context, m module.Version) (all []vulndb.Match, complete bool, _ error) {
	req, resp := &ringmodv1.VulnsRequest{Versions: []*ringmodv1.ModuleVersion{{Path: m.Path, Version: m.Version}}}, &ringmodv1.VulnsResponse{}
	if err := g.Call(ctx, "vulns", map[string]string{"page_size": "1000"}, req, resp); err != nil {
		return nil, false, err
	}
	for _, f := range resp.GetFindings() {
		var dates struct{ Published, Modified time.Time }
		if status, body, err := g.request(ctx, http.MethodGet, "-/vulndb/ID/"+f.GetId()+".json"); err == nil && status == http.StatusOK {
			_ = json.Unmarshal(body, &dates) // a record without dates gets no grace period
		}
		all = append(all, vulndb.Match{Fixed: f.GetFixed(), Record: &vulndb.Record{
			ID: f.GetId(), Aliases: f.GetAliases(), Summary: f.GetSummary(), Reviewed: f.GetReviewed(), Malware: f.GetMalware(),
			Published: dates.Published, Modified: dates.Modified,
		}})
	}
	return all, resp.GetNextPageToken() == "" && resp.GetUnchecked() == 0, nil
}

func (g oldGateway) request(ctx context.Context, method, path string) (status int, body []byte, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, g.URL().JoinPath(path).String(), nil)
	if err != nil {
		return 0, nil, err
	}
	resp, err := g.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(resp.Body, maxRecord)); err != nil {
		return 0, nil, fmt.Errorf("reading the response of %s: %w", g.URL(), err)
	}
	return resp.StatusCode, body, nil
}
