package rules_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/rules"
	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// emptyCluster has nothing cached, and fails the test if it is asked to fetch.
type emptyCluster struct{ t *testing.T }

func (c emptyCluster) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	if !q.CachedOnly {
		c.t.Errorf("looked up %s", q.Path)
	}
	return make([]policy.Age, len(q.Versions)), nil
}

func (c emptyCluster) get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Mode != cacheapi.OnlyIfCached {
		c.t.Errorf("fetched %s", req.Target)
	}
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
}

// emptyGateway serves the API for an emptyCluster.
func emptyGateway(t *testing.T, text string) string {
	t.Helper()
	private := privacy.New("a.example/own")
	e, err := engine.New(engine.Config{File: writeRules(t, text), Ages: emptyCluster{t}, Private: private})
	if err != nil {
		t.Fatal(err)
	}
	h := api.NewHandler(&api.Client{Policy: e, Get: emptyCluster{t}.get, Private: private})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Status", "ringmod")
		h.ServeHTTP(w, r.WithContext(viewer.NewContext(r.Context(), viewer.Unrestricted())))
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestPrivateModulesAreCheckedWithoutAFetchOrReportedAsAGap(t *testing.T) {
	t.Setenv("GOPRIVATE", "a.example")
	for text, want := range map[string]error{
		minAge: nil,
		strings.Replace(minAge, `"*"`, "a.example", 1):                     coverage.ErrPartial,
		strings.Replace(denyOld, "]", `, {modules: "*", min-age: 7d}]`, 1): rules.ErrDenied,
	} {
		out, _, err := check(t, emptyGateway(t, ""), text, oldLib, true)
		r := &ringmodv1.CheckRulesResponse{}
		if !errors.Is(err, want) || protojson.Unmarshal([]byte(out), r) != nil {
			t.Errorf("%s: got %v and %s, want %v", text, err, out, want)
		}
		gaps := r.GetCoverage().GetGaps()
		if private := len(gaps) == 1 && gaps[0].GetReason() == ringmodv1.GapReason_GAP_REASON_PRIVATE; private != errors.Is(want, coverage.ErrPartial) {
			t.Errorf("%s: got the gaps %v", text, gaps)
		}
	}
}

func TestClientSettingsExemptNoModuleThatComesThroughTheGateway(t *testing.T) {
	t.Setenv("GONOPROXY", "none")
	for _, env := range [][2]string{{"", "a.example"}, {"*", ""}} {
		t.Setenv("GOPRIVATE", env[0])
		t.Setenv("GONOSUMDB", env[1])
		for list, want := range map[string]error{oldLib: coverage.ErrPartial, "a.example/own v1.0.0": nil} {
			if _, _, err := check(t, emptyGateway(t, ""), minAge, list, false); !errors.Is(err, want) {
				t.Errorf("%q, %s: got %v, want %v", env, list, err, want)
			}
		}
		if _, _, err := check(t, gateway(t, minAge), "", "a.example/lib v1.9.0", false); !errors.Is(err, rules.ErrDenied) {
			t.Errorf("%q: got %v for a version that is known to be young", env, err)
		}
	}
}
