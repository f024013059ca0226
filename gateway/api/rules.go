package api

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxChecked      = 1000 // versions per request
	checkTimeout    = 45 * time.Second
	licenseTimeout  = 20 * time.Second // after which licenses are reported as pending
	parallelModules = 16
	maxPrivate      = 16 << 10 // bytes of patterns per request
)

// RulesHeader has the start of the digest of a gateway's rules, with which clients compare gateways.
const RulesHeader = "Ringmod-Rules"

// fingerprintLength is short, because the whole digest would let any client search for the module names in the rules.
const fingerprintLength = 4

// Decisions returns this gateway's recent decisions on the modules that the viewer can read and
// that match pattern, if it is not empty. A positive limit bounds their number.
func (c *Client) Decisions(ctx context.Context, pattern string, limit int) *ringmodv1.ListDecisionsResponse {
	v := viewer.FromContext(ctx)
	resp := &ringmodv1.ListDecisionsResponse{HasRules: c.Policy.HasRules()}
	if v.Admin {
		resp.Rules = c.Policy.Status()
		if resp.GetRules().GetError() != "" && !v.SeesCauses() {
			resp.Rules.Error = "The error is hidden because your token cannot read every module. Run 'ringmod status' to see it."
		}
		if !v.SeesCauses() {
			resp.Rules.DatabaseGaps = "" // it names sources
		}
	}
	for _, d := range c.Policy.Recent() {
		if !v.CanRead(d.GetModule()) || pattern != "" && !module.MatchPrefixPatterns(pattern, d.GetModule()) {
			continue
		}
		if !v.Admin {
			d.Reader = ""
		}
		resp.Decisions = append(resp.Decisions, d)
		if len(resp.GetDecisions()) == limit {
			break
		}
	}
	return resp
}

// ruleCheck is a CheckRules call in progress.
type ruleCheck struct {
	*Client

	viewer   viewer.Viewer
	rules    *policy.Rules       // nil for the gateway's own
	private  privacy.Patterns    // the client's
	direct   privacy.Patterns    // of the modules that the client downloads without the gateway
	versions map[string][]string // by module path, ascending; only those that the viewer can read
	build    []module.Version    // the same versions, unless they are withheld
}

// CheckRules evaluates the gateway's rules, or those of the request, for the versions that the viewer
// can read. It records no decisions. Only license rules make the nodes fetch zips.
func (c *Client) CheckRules(ctx context.Context, req *ringmodv1.CheckRulesRequest) (*ringmodv1.CheckRulesResponse, error) {
	check, resp := &ruleCheck{Client: c, viewer: viewer.FromContext(ctx), versions: map[string][]string{}}, &ringmodv1.CheckRulesResponse{}
	var err error
	if resp.Unchecked, err = check.parse(req); err != nil {
		return nil, err
	}
	resp.HasRules = check.rules != nil || c.Policy.HasRules()
	if !resp.GetHasRules() {
		return resp, nil
	}
	if check.rules == nil {
		own := c.Policy.Status()
		resp.RulesEmpty, resp.ReloadFailed = own.GetCount() == 0, own.GetError() != ""
	}
	if check.rules.UsesVulnDB() {
		_, err := c.VulnDB(ctx) // the gateway's own rules may not have loaded it
		resp.DatabaseMissing = err != nil
	}
	database, gaps := c.Policy.DatabaseGaps(ctx, check.rules, check.versions)
	resp.Database = database.Info(time.Now())
	if check.rules == nil {
		resp.DatabaseMissing = c.Policy.Status().GetDatabaseMissing()
	}
	paths := slices.Sorted(maps.Keys(check.versions))
	if resp.Decisions, err = check.decideAll(ctx, paths); err != nil {
		return nil, check.failure(ctx, err)
	}
	if resp.GetUnchecked() > 0 {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_NO_ACCESS})
	}
	if check.dropUnknown(resp) {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_PRIVATE})
	}
	if slices.ContainsFunc(resp.GetDecisions(), func(d *ringmodv1.PolicyDecision) bool { return policy.AreLicensesUnknown(d) && d.GetException() == "" }) {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_LICENSES})
	}
	resp.Coverage = coverage.ForViewer(check.viewer.SeesCauses(), gaps...)
	check.advise(ctx, paths, resp)
	return resp, nil
}

// parse stores the rules and the readable versions of req, and returns the number of the others.
func (c *ruleCheck) parse(req *ringmodv1.CheckRulesRequest) (unchecked uint32, err error) {
	if n := len(req.GetVersions()); n > maxChecked {
		return 0, status.Errorf(codes.InvalidArgument, "found %d versions: send at most %d per request", n, maxChecked)
	}
	c.private, c.direct = privacy.Patterns(req.GetPrivate()), privacy.Patterns(req.GetDirect())
	if max(len(c.private), len(c.direct)) > maxPrivate {
		return 0, status.Errorf(codes.InvalidArgument, "private and direct: send at most %d bytes of patterns in each", maxPrivate)
	}
	if text := req.GetRules(); text != "" {
		if c.rules, err = policy.Parse([]byte(text)); err != nil {
			return 0, status.Errorf(codes.InvalidArgument, "rules: %v", err)
		}
	}
	for i, m := range req.GetVersions() {
		if err := module.Check(m.GetPath(), m.GetVersion()); err != nil {
			return 0, status.Errorf(codes.InvalidArgument, "versions[%d]: %v", i, err)
		}
		if c.viewer.CanRead(m.GetPath()) {
			c.versions[m.GetPath()] = append(c.versions[m.GetPath()], m.GetVersion())
		} else {
			unchecked++
		}
	}
	for path, versions := range c.versions {
		semver.Sort(versions)
		c.versions[path] = slices.Compact(versions)
		if c.withholds(path) {
			continue
		}
		for _, version := range c.versions[path] {
			c.build = append(c.build, module.Version{Path: path, Version: version})
		}
	}
	return unchecked, nil
}

// withholds reports whether a fetch could reveal the name of one of the client's private modules.
func (c *ruleCheck) withholds(path string) bool {
	return c.private.Match(path) && !c.Private.OnNodes(path)
}

// dropUnknown removes the decisions that say only that a withheld version has no date or zip yet, and
// reports whether a denial was among them.
func (c *ruleCheck) dropUnknown(resp *ringmodv1.CheckRulesResponse) (denial bool) {
	resp.Decisions = slices.DeleteFunc(resp.GetDecisions(), func(d *ringmodv1.PolicyDecision) bool {
		unknown := (policy.IsUndated(d) || d.GetLicenseStatus() == licensescan.Failed) && c.withholds(d.GetModule())
		denial = denial || unknown && d.GetDenied()
		return unknown
	})
	return denial
}

func (c *ruleCheck) query(path string, versions []string) engine.Query {
	withheld := c.withholds(path)
	return engine.Query{Path: path, Versions: versions, Rules: c.rules, Private: withheld && c.direct.Match(path), CachedOnly: withheld, Build: c.build}
}

// decide ignores license rules.
func (c *ruleCheck) decide(ctx context.Context, path string, versions ...string) ([]policy.Decision, error) {
	return c.Policy.Decide(ctx, c.query(path, versions))
}

// decideAll returns the denials, dry runs, grace periods and exceptions.
func (c *ruleCheck) decideAll(ctx context.Context, paths []string) ([]*ringmodv1.PolicyDecision, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	licenses := &engine.LicenseCheck{Deadline: time.Now().Add(licenseTimeout)}
	return collect(ctx, paths, func(ctx context.Context, path string) (found []*ringmodv1.PolicyDecision, err error) {
		q := c.query(path, c.versions[path])
		q.Licenses = licenses
		decisions, err := c.Policy.Decide(ctx, q)
		for i, d := range decisions {
			if d.Kind != 0 {
				c.Policy.Advise(ctx, q, c.versions[path][i], &d, func(m module.Version) bool { return c.ignores(m) || c.withholds(m.Path) })
				found = append(found, d.Proto(module.Version{Path: path, Version: c.versions[path][i]}))
			}
		}
		return found, err
	})
}

// failure returns an error that the viewer may see. The cause may name nodes or upstreams.
func (c *ruleCheck) failure(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	cmp.Or(c.Logger, slog.New(slog.DiscardHandler)).WarnContext(ctx, "rules check failed", "err", err)
	text := "cannot get the ages or vulnerability records that the rules need; retry, or ask the operator to run 'ringmod status'"
	if c.viewer.SeesCauses() {
		text += ": " + err.Error()
	}
	return status.Error(codes.Unavailable, text)
}

// collect calls find for the items concurrently and concatenates the results in order. It stops at
// the first error, and returns it with the results so far.
func collect[In, Out any](ctx context.Context, items []In, find func(context.Context, In) ([]Out, error)) ([]Out, error) {
	results, err := work.Map(ctx, parallelModules, items, find)
	return slices.Concat(results...), err
}
