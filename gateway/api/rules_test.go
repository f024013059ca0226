package api_test

import (
	"context"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// changingDatabase replaces its snapshot when a decision looks up ages.
type changingDatabase struct{ current, next *vulndb.Snapshot }

func (d *changingDatabase) Current() *vulndb.Snapshot { return d.current }

func (d *changingDatabase) Snapshot(context.Context) (*vulndb.Snapshot, error) { return d.current, nil }

func (*changingDatabase) Absent() bool { return false }

func (d *changingDatabase) Ages(context.Context, policy.AgeQuery) ([]policy.Age, error) {
	d.current = d.next
	return []policy.Age{{Since: time.Now().AddDate(-1, 0, 0)}}, nil
}

func TestRulesCheckDescribesNoNewerDatabaseThanItsDecisionsUsed(t *testing.T) {
	t.Parallel()
	const path = "a.test/m"
	earlier := time.Now().Add(-time.Hour)
	for _, tt := range []struct {
		name    string
		record  vulndbtest.Record // of the earlier database
		partial bool
	}{
		{"unaffected version", vulndbtest.Record{ID: "GO-1", Module: "other.test/m"}, false},
		{"unreadable record", vulndbtest.Record{ID: "GHSA-1", Module: path, Introduced: "1.0.0", Fixed: "soon"}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			d := &changingDatabase{
				current: vulndbtest.Snapshot(t, earlier, tt.record),
				next:    vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "MAL-1", Module: path}),
			}
			e, err := engine.New(engine.Config{Ages: d, VulnDB: d})
			if err != nil {
				t.Fatal(err)
			}
			ctx := viewer.NewContext(t.Context(), viewer.Viewer{Read: []patterns.Set{{Include: "*"}}})
			resp, err := (&api.Client{Policy: e, VulnDB: d.Snapshot, Private: privacy.New("")}).CheckRules(ctx, &ringmodv1.CheckRulesRequest{
				Rules:    `rules: [{modules: "*", vulnerable: deny}, {modules: "*", min-age: 7d}]`,
				Versions: []*ringmodv1.ModuleVersion{{Path: path, Version: "v1.0.0"}},
			})
			if err != nil || len(resp.GetDecisions()) > 0 || d.current != d.next {
				t.Fatalf("got %v, %v; want the version allowed by the earlier database, which is then replaced", resp, err)
			}
			if got := resp.GetDatabase().GetChecked().AsTime(); !got.Equal(earlier) {
				t.Errorf("the database was checked at %v, want %v", got, earlier)
			}
			if got := resp.GetCoverage().GetPartial(); got != tt.partial {
				t.Errorf("partial = %t, want %t", got, tt.partial)
			}
		})
	}
}
