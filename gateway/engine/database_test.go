package engine_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

func TestFirstRequestOfADryRunWaitsBrieflyForTheDatabase(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for delay, loaded := range map[time.Duration]bool{time.Second: true, time.Minute: false} {
			d := &database{delay: delay}
			d.next.Store(malware(t))
			e, _ := open(t, vulnerable+dryRun, engine.Config{VulnDB: d})
			start := time.Now()
			for range 3 {
				decisions, err := e.Decide(t.Context(), engine.Query{Path: path, Versions: []string{"v1.0.0"}})
				if err != nil || decisions[0].DryRun != loaded || time.Since(start) > 2*time.Second {
					t.Errorf("load in %v: got %+v, %v after %v", delay, decisions, err, time.Since(start))
				}
			}
		}
	})
}

func TestDatabaseWithAGapIsEnforcedAndReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := vulndb.Supersede(vulndb.Meta{}, time.Now(), []*vulndb.Database{malware(t).Databases()[0], new(vulndb.Database).WithSource(vulndb.Source{Name: "file:///feed", Unread: true})})
		if err != nil {
			t.Fatal(err)
		}
		d := &database{delay: 10 * time.Second}
		d.next.Store(s)
		e, _ := open(t, vulnerable, engine.Config{VulnDB: d})
		if _, gaps := e.DatabaseGaps(t.Context(), nil, nil); len(gaps) != 1 || gaps[0].GetDetail() != "file:///feed" {
			t.Errorf("got gaps %v", gaps)
		}
		want(t, e, "denied")
		if !strings.Contains(e.Status().GetDatabaseGaps(), "file:///feed") {
			t.Errorf("got status %v", e.Status())
		}
	})
}

func TestUnreadableRecordIsAGapOnlyIfADecisionDependsOnIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &database{}
		d.next.Store(vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "GHSA-1", Module: path, Introduced: "1.1.0", Fixed: "soon"}))
		e, _ := open(t, vulnerable, engine.Config{VulnDB: d})
		want(t, e, "allowed")
		excepted, err := policy.Parse([]byte(vulnerable + "\nexceptions: [{modules: " + path + ", advisories: GHSA-1, reason: R, expires: 2999-01-01}]"))
		if err != nil {
			t.Fatal(err)
		}
		for _, tt := range []struct {
			rules   *policy.Rules
			version string
			gaps    int
		}{{nil, "v1.0.0", 0}, {nil, "v1.1.0", 1}, {excepted, "v1.1.0", 0}} {
			if _, gaps := e.DatabaseGaps(t.Context(), tt.rules, map[string][]string{path: {tt.version}}); len(gaps) != tt.gaps {
				t.Errorf("%+v: got %v", tt, gaps)
			}
		}
	})
}
