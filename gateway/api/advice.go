package api

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/modules/gomod"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	adviceTimeout   = 5 * time.Second
	maxRequirements = 500 // of one fix
)

// advise adds what the rules keep the go command from showing. It does not affect the verdict, so
// whatever cannot be read in time is omitted.
func (c *ruleCheck) advise(ctx context.Context, paths []string, resp *ringmodv1.CheckRulesResponse) {
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	var fixes []module.Version
	for _, d := range resp.GetDecisions() {
		if fix := (module.Version{Path: d.GetModule(), Version: d.GetFixed()}); fix.Version != "" && !slices.Contains(fixes, fix) {
			fixes = append(fixes, fix)
		}
	}
	resp.BlockedFixes, _ = collect(ctx, fixes, func(ctx context.Context, fix module.Version) ([]*ringmodv1.BlockedFix, error) {
		return c.blockedRequirements(ctx, fix), nil
	})
	resp.Retractions, _ = collect(ctx, paths, func(ctx context.Context, path string) ([]*ringmodv1.HiddenRetraction, error) {
		return c.hiddenRetractions(ctx, path), nil
	})
}

// blockedRequirements returns the denied versions that an upgrade to fix would add to the build. They include fix itself.
func (c *ruleCheck) blockedRequirements(ctx context.Context, fix module.Version) (blocked []*ringmodv1.BlockedFix) {
	required := []module.Version{fix}
	_ = gomod.Scan(c.goMod(ctx, fix), func(f *modfile.File) {
		for _, r := range f.Require[:min(len(f.Require), maxRequirements-len(required))] {
			required = append(required, r.Mod)
		}
	})
	upgraded := *c
	upgraded.build = []module.Version{fix}
	if c.Private.Contains(fix.Path) || c.private.Match(fix.Path) {
		upgraded.private = "*" // any requirement of a private module may be private too
	}
	deadline, _ := ctx.Deadline()
	licenses := &engine.LicenseCheck{Deadline: deadline.Add(-time.Second)}
	for _, m := range required {
		if c.ignores(m) || module.Check(m.Path, m.Version) != nil {
			continue
		}
		q := upgraded.query(m.Path, []string{m.Version})
		q.Licenses = licenses
		d, err := c.Policy.Decide(ctx, q)
		if err == nil && d[0].Denied && (m != fix || !d[0].Undated()) && (!d[0].Undated() || !upgraded.withholds(m.Path)) {
			blocked = append(blocked, &ringmodv1.BlockedFix{Fix: &ringmodv1.ModuleVersion{Path: fix.Path, Version: fix.Version}, Requirement: d[0].Proto(m)})
		}
	}
	return blocked
}

// ignores reports whether the build already satisfies a requirement, or the viewer may not know about it.
func (c *ruleCheck) ignores(m module.Version) bool {
	have := c.versions[m.Path]
	return len(have) > 0 && semver.Compare(have[len(have)-1], m.Version) >= 0 || !c.viewer.CanRead(m.Path)
}

// hiddenRetractions returns the checked versions that the module's latest version retracts, if the
// rules hide that version. The go command reads retractions only from the latest version it can list.
func (c *ruleCheck) hiddenRetractions(ctx context.Context, path string) (found []*ringmodv1.HiddenRetraction) {
	if c.rules == nil && !c.Policy.Applies(path) || c.rules != nil && c.rules.For(path).Empty() {
		return nil
	}
	t, err := target.ForModule(path, target.List)
	if err != nil {
		return nil
	}
	latest := latestOf(strings.Fields(string(engine.ReadText(ctx, c.Get, t, c.withholds(t.Path)))))
	if semver.Compare(latest, c.versions[path][0]) <= 0 {
		return nil
	}
	if d, err := c.decide(ctx, path, latest); err != nil || !d[0].Denied {
		return nil
	}
	pending := slices.Clone(c.versions[path])
	_ = gomod.Scan(c.goMod(ctx, module.Version{Path: path, Version: latest}), func(f *modfile.File) {
		for _, r := range f.Retract {
			pending = slices.DeleteFunc(pending, func(version string) bool {
				retracted := resolve.Covers(r.VersionInterval, version)
				if retracted {
					found = append(found, &ringmodv1.HiddenRetraction{Module: path, Version: version, DeclaredBy: latest})
				}
				return retracted
			})
		}
	})
	return found
}

// latestOf returns the highest release that can have a go.mod, or else the highest such prerelease.
func latestOf(list []string) (latest string) {
	list = slices.DeleteFunc(list, func(v string) bool { return !semver.IsValid(v) || semver.Build(v) != "" })
	semver.Sort(list)
	for _, v := range list {
		if semver.Prerelease(v) == "" || latest == "" || semver.Prerelease(latest) != "" {
			latest = v
		}
	}
	return latest
}

func (c *ruleCheck) goMod(ctx context.Context, m module.Version) []byte {
	t, err := target.ForVersion(m, target.Mod)
	if err != nil {
		return nil
	}
	return engine.ReadText(ctx, c.Get, t, c.withholds(t.Path))
}
