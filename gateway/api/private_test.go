package api_test

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// newVersions dates every version now, and records the modules whose names could have reached upstream.
type newVersions struct{ sent sync.Map }

func (n *newVersions) note(path string, cachedOnly bool) {
	if !cachedOnly {
		n.sent.Store(path, true)
	}
}

func (n *newVersions) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	n.note(q.Path, q.CachedOnly)
	return slices.Repeat([]policy.Age{{Since: time.Now()}}, len(q.Versions)), nil
}

func (n *newVersions) get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	n.note(req.Target.Path, req.Mode == cacheapi.OnlyIfCached)
	text := "require dep.test/m v1.0.0\n"
	if req.Target.Kind == target.List {
		text = "v1.1.0\n"
	}
	return &cacheapi.Object{Size: int64(len(text)), Body: io.NopCloser(strings.NewReader(text))}, nil
}

func (n *newVersions) licenses(_ context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
	n.note(q.Path, q.CachedOnly)
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
}

func TestRulesCheckFetchesNoModuleThatIsUnreadableOrPrivateOnlyOutsideTheNodes(t *testing.T) {
	t.Parallel()
	private := privacy.New("gateway.test")
	private.Learn("nodes.test")
	ctx := viewer.NewContext(t.Context(), viewer.Viewer{Admin: true, Read: []patterns.Set{{Include: "*", Exclude: "hidden.test"}}})
	for _, rule := range []string{"min-age: 7d", "licenses: MIT", "deny: Banned."} {
		for path, want := range map[string]bool{"public.test/m": true, "nodes.test/m": true, "gateway.test/m": false, "client.test/m": false, "hidden.test/m": false} {
			n := &newVersions{}
			e, err := engine.New(engine.Config{Ages: n, Get: n.get, Licenses: n.licenses, Private: private})
			if err != nil {
				t.Fatal(err)
			}
			resp, err := (&api.Client{Policy: e, Get: n.get, Private: private}).CheckRules(ctx, &ringmodv1.CheckRulesRequest{
				Rules: "rules: [{modules: " + path + ", " + rule + "}]\n", Private: "client.test,gateway.test,nodes.test",
				Versions: []*ringmodv1.ModuleVersion{{Path: path, Version: "v1.0.0"}},
			})
			if _, sent := n.sent.Load(path); err != nil || sent != want {
				t.Errorf("%s, %s: sent = %v, %v", rule, path, sent, err)
			}
			denied := len(resp.GetDecisions()) > 0
			if (!denied && !resp.GetCoverage().GetPartial()) || (denied && path == "hidden.test/m") {
				t.Errorf("%s, %s: got %v, want a readable denial or a gap", rule, path, resp)
			}
		}
	}
}

func TestDecisionsShowOnlyReadableModulesAndNameReadersOnlyToAdmins(t *testing.T) {
	t.Parallel()
	e, err := engine.New(engine.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"team.test/m", "hidden.test/m"} {
		e.Record(module.Version{Path: path, Version: "v1.0.0"}, policy.Decision{Denied: true, Kind: policy.Deny}, "ci")
	}
	for _, pattern := range []string{"", "*"} {
		for admin, reader := range map[bool]string{true: "ci", false: ""} {
			ctx := viewer.NewContext(t.Context(), viewer.Viewer{Admin: admin, Read: []patterns.Set{{Include: "team.test"}}})
			got := (&api.Client{Policy: e}).Decisions(ctx, pattern, 0).GetDecisions()
			if len(got) != 1 || got[0].GetModule() != "team.test/m" || got[0].GetReader() != reader {
				t.Errorf("pattern %q, admin = %v: got %v", pattern, admin, got)
			}
		}
	}
}
