package engine_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
)

// unrecorded dates the zip that the nodes have.
type unrecorded struct {
	age     policy.Age
	queries []policy.AgeQuery
}

func (u *unrecorded) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	u.queries = append(u.queries, q)
	return []policy.Age{u.age}, nil
}

func TestCachedDecisionLastsAsLongAsItsContentIsInMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		u := &unrecorded{age: policy.Age{Since: time.Now().Add(-8 * day), H1: "h1:old"}}
		e, _ := open(t, minAge, engine.Config{Ages: u})
		want(t, e, "allowed")
		time.Sleep(100 * day)
		u.age = policy.Age{Since: time.Now(), H1: "h1:new"}
		if v, err := e.CheckZip(t.Context(), zip, false, func(string) string { return "h1:old" }); v != nil || err != nil || len(u.queries) != 1 {
			t.Errorf("the same content: got %+v, %v after %d queries, want a cached decision", v, err, len(u.queries))
		}
		if v, err := e.CheckZip(t.Context(), zip, false, func(string) string { return "h1:new" }); err != nil || v == nil || !v.Denied {
			t.Errorf("other content: got %+v, %v, want a denial", v, err)
		}
		want(t, e, "denied")
	})
}

func TestCachedDecisionEndsWhenTheModuleIsNoLongerPrivate(t *testing.T) {
	t.Parallel()
	private := privacy.New("")
	private.Learn(path)
	e, _ := open(t, minAge, engine.Config{Ages: &ages{since: time.Now()}, Private: private})
	want(t, e, "allowed")
	private.Learn("")
	e.Drop(func(string) bool { return true })
	want(t, e, "denied")
}

func TestOnlyEnforcedRulesMakeAMemoryHitWaitForAnAge(t *testing.T) {
	t.Parallel()
	for rules, noWait := range map[string]bool{minAge: false, minAge + dryRun: true} {
		u := &unrecorded{}
		e, _ := open(t, rules, engine.Config{Ages: u})
		_, zipErr := e.CheckZip(t.Context(), zip, false, func(string) string { return "h1:old" })
		_, listErr := e.Decide(t.Context(), engine.Query{Path: path, Versions: []string{"v1.0.0"}, Offer: true})
		if zipErr != nil || listErr != nil || u.queries[0].H1 != "h1:old" || u.queries[0].NoWait != noWait || u.queries[1].NoWait != noWait {
			t.Errorf("%q: got %v, %v and the queries %+v", rules, zipErr, listErr, u.queries)
		}
	}
}
