package engine_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/policy/engine"
	"github.com/ringmod/ringmod/internal/vulndb"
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
		s, err := vulndb.Merge(time.Now(), malware(t).Databases()[0], new(vulndb.Database).WithSource(vulndb.Source{Name: "file:///feed", Unread: true}))
		if err != nil {
			t.Fatal(err)
		}
		d := &database{delay: 10 * time.Second}
		d.next.Store(s)
		e, _ := open(t, vulnerable, engine.Config{VulnDB: d})
		if gaps := e.DatabaseGaps(t.Context(), nil); len(gaps) != 1 || gaps[0].GetDetail() != "file:///feed" {
			t.Errorf("got gaps %v", gaps)
		}
		want(t, e, "denied")
		if !strings.Contains(e.Status().GetDatabaseGaps(), "file:///feed") {
			t.Errorf("got status %v", e.Status())
		}
	})
}
