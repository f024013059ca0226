package api

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
)

type ageFunc func(policy.AgeQuery)

func (f ageFunc) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	f(q)
	return []policy.Age{{Since: time.Now()}}, nil
}

func TestAdviceRevealsNoRequirementThatMayBePrivate(t *testing.T) {
	t.Parallel()
	rules, err := policy.Parse([]byte("rules: [{modules: dep.test, min-age: 7d}]\n"))
	if err != nil {
		t.Fatal(err)
	}
	private := privacy.New("gateway.test")
	private.Learn("nodes.test")
	get := func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		const text = "require dep.test/m v1.0.0\nrequire dep.test/hidden v1.0.0\n"
		return &cacheapi.Object{Size: int64(len(text)), Body: io.NopCloser(strings.NewReader(text))}, nil
	}
	for path, want := range map[string]bool{"public.test/m": true, "gateway.test/m": false, "nodes.test/m": false, "client.test/m": false} {
		sent := false
		e, err := engine.New(engine.Config{Ages: ageFunc(func(q policy.AgeQuery) { sent = sent || !q.CachedOnly })})
		if err != nil {
			t.Fatal(err)
		}
		c := ruleCheck{
			Client: &Client{Policy: e, Get: get, Private: private}, rules: rules, private: "client.test",
			viewer: viewer.Viewer{Read: []patterns.Set{{Include: "*", Exclude: "dep.test/hidden"}}},
		}
		got := c.blockedRequirements(t.Context(), module.Version{Path: path, Version: "v1.0.1"})
		if sent != want || len(got) != 1 || got[0].GetRequirement().GetModule() != "dep.test/m" {
			t.Errorf("%s: got %v, sent = %v", path, got, sent)
		}
	}
}
