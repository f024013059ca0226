package catalogcmd

import (
	"context"
	"fmt"
	"path"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func addInputGap(r *ringmodv1.VulnsResponse, format string, args ...any) {
	coverage.Merge(r.GetCoverage(), coverage.New(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_INPUT, Detail: fmt.Sprintf(format, args...)}))
}

// checkPatterns adds a gap to r for each pattern that matches no version in use, or fails if none
// matches. Without patterns, it reports whether no version is in use.
func checkPatterns(ctx context.Context, s service, list string, r *ringmodv1.VulnsResponse) (empty bool, err error) {
	unused, all, err := catalog.Unused(list, r.GetFindings(), r.GetCoverage(), func(req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
		return s.versions(ctx, req)
	})
	if err != nil || list == "" {
		return all, err
	}
	if all && !r.GetCoverage().GetPartial() {
		return true, fmt.Errorf("%w: %q is not a file, and matches no module in use; see 'ringmod list --in-use'", ErrNoMatch, list)
	}
	for _, pattern := range unused {
		addInputGap(r, "%q matches no module in use: see 'ringmod list --in-use'", pattern)
	}
	return all, nil
}

// checkPackagePath adds a gap to r if m may name a package of a module that has findings at the
// same version. Only the inventory can show that m is a nested module instead.
func checkPackagePath(ctx context.Context, s service, m *ringmodv1.ModuleVersion, r *ringmodv1.VulnsResponse) error {
	var parents []*ringmodv1.ModuleVersion
	for dir := path.Dir(m.GetPath()); dir != "."; dir = path.Dir(dir) {
		if module.Check(dir, m.GetVersion()) == nil {
			parents = append(parents, &ringmodv1.ModuleVersion{Path: dir, Version: m.GetVersion()})
		}
	}
	if len(parents) == 0 {
		return nil
	}
	above, err := s.vulns(ctx, &ringmodv1.VulnsRequest{Versions: parents, PageSize: 1})
	if err != nil || len(above.GetFindings()) == 0 {
		return err
	}
	known, err := s.versions(ctx, &ringmodv1.ListVersionsRequest{Modules: []string{m.GetPath()}, Version: m.GetVersion(), PageSize: 1})
	if err == nil && len(known.GetVersions()) == 0 {
		addInputGap(r, "%s may be a package of %s@%s, which has findings: specify that module, or if the path is a module itself, download it first",
			m.GetPath(), above.GetFindings()[0].GetModule(), m.GetVersion())
	}
	return err
}
