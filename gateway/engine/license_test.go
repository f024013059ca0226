package engine_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const onlyMIT = "rules:\n  - modules: '*'\n    licenses: MIT\n"

// detector gives every version the same license or error.
type detector struct {
	id         string // if empty, detection fails
	unverified bool
	err        error
	lookups    int
}

func (d *detector) get(context.Context, policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
	d.lookups++
	found := licensescan.Failure("no memory")
	if d.id != "" {
		found = &ringmodv1.Licenses{Status: licensescan.Recognized, Files: []*ringmodv1.LicenseFile{{Name: "LICENSE", Ids: []string{d.id}, Recognized: true}}}
	}
	return &ringmodv1.GetLicensesResponse{Licenses: found, H1: "h1:" + d.id, Verified: !d.unverified}, d.err
}

func TestAllowedLicenseIsLookedUpOncePerContent(t *testing.T) {
	t.Parallel()
	d := &detector{id: "MIT"}
	e, _ := open(t, onlyMIT, engine.Config{Licenses: d.get})
	want(t, e, "allowed")
	if want(t, e, "allowed"); d.lookups != 1 {
		t.Errorf("a verified zip took %d lookups", d.lookups)
	}

	d = &detector{id: "MIT", unverified: true}
	e, _ = open(t, onlyMIT, engine.Config{Licenses: d.get})
	want(t, e, "allowed")
	if v, err := e.CheckZip(t.Context(), zip, false, func(string) string { return "h1:MIT" }); v != nil || err != nil || d.lookups != 1 {
		t.Errorf("the same content in memory: got %v, %v after %d lookups", v, err, d.lookups)
	}
	d.id = "GPL-3.0" // the tag moved, and the nodes fetched it again
	want(t, e, "denied")
}

func TestUnknownLicenseFailsOnlyAnEnforcedRuleAndIsAlwaysReported(t *testing.T) {
	t.Parallel()
	const exception = "exceptions: [{modules: example.com/m, reason: X, expires: 2100-01-01}]\n"
	down := &cacheapi.Error{Reason: cacheapi.Busy}
	for name, c := range map[string]struct {
		rules           string
		err             error
		during, healthy string
	}{
		"failed detection":          {onlyMIT, nil, "denied", "allowed"},
		"no node":                   {onlyMIT, down, cacheapi.Busy.String(), "allowed"},
		"no such version":           {onlyMIT, &cacheapi.Error{Reason: cacheapi.NotFound}, cacheapi.NotFound.String(), "allowed"},
		"dry run, failed detection": {onlyMIT + dryRun, nil, "dry_run", "allowed"},
		"dry run, no node":          {onlyMIT + dryRun, down, "dry_run", "allowed"},
		"exception, no node":        {onlyMIT + exception, down, "exception", "allowed"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &detector{err: c.err}
				e, _ := open(t, c.rules, engine.Config{Licenses: d.get})
				want(t, e, c.during)
				*d = detector{id: "MIT"}
				time.Sleep(2 * time.Second)
				want(t, e, c.healthy)
			})
		})
	}
}

func TestLicensesAreNotLookedUpForListsOrOtherwiseDeniedZips(t *testing.T) {
	t.Parallel()
	d := &detector{id: "GPL-3.0"}
	e, _ := open(t, onlyMIT, engine.Config{Licenses: d.get})
	if got, err := e.Decide(t.Context(), engine.Query{Path: path, Versions: []string{"v1.0.0"}, Offer: true}); err != nil || got[0].Denied || e.Applies(path) {
		t.Errorf("a list is filtered: %+v, %v", got, err)
	}
	e, _ = open(t, deny+"    licenses: MIT\n", engine.Config{Licenses: d.get})
	if want(t, e, "denied"); d.lookups != 0 {
		t.Errorf("got %d lookups", d.lookups)
	}
}

func TestDenialDoesNotRecommendAFixWhoseLicenseIsDenied(t *testing.T) {
	t.Parallel()
	for id, line := range map[string]int{"MIT": 0, "GPL-3.0": 2} {
		e, _ := open(t, onlyMIT+"  - {modules: "+path+", versions: <v1.1.0, deny: Leaks.}\n", engine.Config{Licenses: (&detector{id: id}).get})
		if v, err := e.CheckZip(t.Context(), zip, false, nil); err != nil || v.Fixed != "v1.1.0" || v.FixDeniedBy != line {
			t.Errorf("%s: got %+v, %v", id, v, err)
		}
	}
}

func TestAdviceSelectsTheFirstReleaseThatPassesWithItsRequirements(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{"v1.1.0\nv1.2.0\n": "v1.1.0", "v1.4.0\nv1.3.0\nv1.3.0-rc.1\nv1.2.0\nv1.1.0\n": "v1.3.0"} {
		files := map[string]string{path + "/@v/list": list, path + "/@v/v1.1.0.mod": "require example.com/copyleft v1.2.0\n"}
		e, _ := open(t, onlyMIT+"  - {modules: "+path+", versions: <v1.1.0, deny: Leaks.}\n", engine.Config{
			Licenses: func(ctx context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
				return (&detector{id: map[bool]string{true: "GPL-3.0", false: "MIT"}[q.Version == "v1.2.0"]}).get(ctx, q)
			},
			Get: func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
				return &cacheapi.Object{Size: -1, Body: io.NopCloser(strings.NewReader(files[req.Target.String()]))}, nil
			},
		})
		if v, err := e.CheckZip(t.Context(), zip, false, nil); err != nil || v.Fixed != want || v.FixRequiresDenied != (want == "v1.1.0") {
			t.Errorf("%q: got %+v, %v", list, v, err)
		}
	}
}
