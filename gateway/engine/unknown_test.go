package engine_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// missingDatabase never loads.
type missingDatabase struct {
	absent bool
	err    error
}

func (missingDatabase) Current() *vulndb.Snapshot                            { return nil }
func (d missingDatabase) Absent() bool                                       { return d.absent }
func (d missingDatabase) Snapshot(context.Context) (*vulndb.Snapshot, error) { return nil, d.err }

func TestSourceThatWasNeverReadBlocksOnlyZipsThatDependOnIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for err, result := range map[error]string{vulndb.ErrNeverRead: "busy", vulndb.ErrDisabled: "allowed", vulndb.ErrNoSource: "allowed"} {
			for rules, result := range map[string]string{vulnerable: result, vulnerable + dryRun: "allowed", deny + strings.TrimPrefix(vulnerable, "rules:\n"): "denied"} {
				e, _ := open(t, rules, engine.Config{VulnDB: missingDatabase{true, err}})
				want(t, e, result)
				want(t, e, result)
			}
			e, _ := open(t, vulnerable, engine.Config{VulnDB: missingDatabase{false, err}}) // some node may have a database
			want(t, e, "busy")
			if e.MayPrefetch(t.Context(), zip) || e.ConfirmPrefetch(t.Context(), zip) {
				t.Errorf("%v: the zip may be prefetched", err)
			}
		}
	})
}

func TestNoFailureOfASingleLookupAllowsAZip(t *testing.T) {
	t.Parallel()
	a, d := &ages{since: time.Now().Add(-30 * day)}, &detector{id: "MIT"}
	e, _ := open(t, minAge+"  - {modules: '*', licenses: MIT}\n", engine.Config{Ages: a, Licenses: d.get})
	for reason := range cacheapi.Purged + 1 {
		for name, failure := range map[string]*error{"age": &a.err, "license": &d.err} {
			*failure = &cacheapi.Error{Reason: reason}
			if v, err := e.CheckZip(t.Context(), zip, false, nil); err == nil || cacheapi.ReasonOf(err).Absent() != reason.Absent() {
				t.Errorf("%s, %v: got %+v, %v", name, reason, v, err)
			}
			if a.err != nil && e.ConfirmPrefetch(t.Context(), zip) {
				t.Errorf("%v: the zip may be prefetched", reason)
			}
			*failure = nil
		}
	}
	want(t, e, "allowed")
}

func TestDecisionOnUnidentifiedContentIsNotCached(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		dated      string
		unverified bool
		lookups    int
	}{{"h1:MIT", true, 1}, {"h1:other", true, 2}, {"", false, 2}} {
		u, d := &unrecorded{age: policy.Age{Since: time.Now().Add(-30 * day), H1: tt.dated}}, &detector{id: "MIT", unverified: tt.unverified}
		e, _ := open(t, minAge+"  - {modules: '*', licenses: MIT}\n", engine.Config{Ages: u, Licenses: d.get})
		for range 2 {
			if v, err := e.CheckZip(t.Context(), zip, true, func(string) string { return tt.dated }); v != nil || err != nil {
				t.Fatalf("%+v: got %+v, %v", tt, v, err)
			}
		}
		if d.lookups != tt.lookups || !u.queries[0].CachedOnly {
			t.Errorf("%+v: got %d lookups and the queries %+v", tt, d.lookups, u.queries)
		}
	}
}
