package engine_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	day  = 24 * time.Hour
	path = "example.com/m"
	zip  = path + "/@v/v1.0.0.zip"

	denyOther  = "rules:\n  - modules: example.com/other\n    deny: Banned.\n"
	deny       = "rules:\n  - modules: example.com/m\n    deny: Banned.\n"
	minAge     = "rules:\n  - modules: '*'\n    min-age: 7d\n"
	vulnerable = "rules:\n  - modules: example.com/m\n    vulnerable: deny\n"
	dryRun     = "    dry-run: true\n"
)

// ages gives every version the same age or error.
type ages struct {
	since   time.Time
	err     error
	queries []policy.AgeQuery
}

func (a *ages) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	a.queries = append(a.queries, q)
	all := make([]policy.Age, len(q.Versions))
	for i := range all {
		all[i] = policy.Age{Since: a.since, Basis: policy.AgeFromTree, Recorded: true}
	}
	return all, a.err
}

// database takes delay to load, and then has next or fails.
type database struct {
	delay         time.Duration
	current, next atomic.Pointer[vulndb.Snapshot]
	absent        bool
	loads         atomic.Int64
}

func (d *database) Current() *vulndb.Snapshot { return d.current.Load() }
func (d *database) Absent() bool              { return d.absent }

func (d *database) Snapshot(ctx context.Context) (*vulndb.Snapshot, error) {
	d.loads.Add(1)
	if work.Sleep(ctx, d.delay) != nil || d.next.Load() == nil {
		return nil, vulndb.ErrUnavailable
	}
	d.current.Store(d.next.Load())
	return d.Current(), nil
}

func malware(t *testing.T) *vulndb.Snapshot {
	t.Helper()
	return vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "MAL-2000-1", Module: path})
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	// The real time is in the future of a synctest bubble, where the file would never look settled.
	if err := os.Chtimes(file+".new", time.Now(), time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, rules string, cfg engine.Config) (e *engine.Engine, file string) {
	t.Helper()
	cfg.File = filepath.Join(t.TempDir(), "rules.yaml")
	write(t, cfg.File, rules)
	e, err := engine.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return e, cfg.File
}

// want checks the result of a request for zip: that of its verdict, "allowed", or an error's reason.
func want(t *testing.T, e *engine.Engine, result string) {
	t.Helper()
	got := "allowed"
	if v, err := e.CheckZip(t.Context(), zip, false, nil); err != nil {
		got = cacheapi.ReasonOf(err).String()
	} else if v != nil {
		got = v.Result()
	}
	if got != result {
		t.Errorf("got %s, want %s", got, result)
	}
}

func wantMetric(t *testing.T, r *prometheus.Registry, name string, sum float64) {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		var got float64
		for _, m := range f.GetMetric() {
			got += m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
		if got != sum {
			t.Errorf("%s is %v, want %v", name, got, sum)
		}
		return
	}
	t.Errorf("%s is missing", name)
}

func TestInvalidFileIsRefusedAtStartup(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "rules.yaml")
	if _, err := engine.New(engine.Config{File: file}); err == nil {
		t.Error("a missing file was accepted")
	}
	write(t, file, deny+"    verions: v1.0.0\n")
	if _, err := engine.New(engine.Config{File: file}); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("got %v, want an error that names the file", err)
	}
}

func TestReloadKeepsTheLastValidRules(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		metrics := prometheus.NewRegistry()
		e, file := open(t, denyOther, engine.Config{Metrics: metrics})
		want(t, e, "allowed")
		first := e.Generation()
		write(t, file, deny)
		time.Sleep(time.Second)
		want(t, e, "denied")
		generation, digest := e.Generation(), e.Status().GetDigest()
		if generation == first {
			t.Error("the generation did not change with the rules")
		}
		for name, damage := range map[string]func(){
			"invalid":   func() { write(t, file, "rules: [") },
			"truncated": func() { write(t, file, "") },
			"removed":   func() { _ = os.Remove(file) },
		} {
			damage()
			time.Sleep(time.Second)
			want(t, e, "denied")
			if s := e.Status(); s.GetError() == "" || s.GetDigest() != digest || s.GetCount() != 1 || e.Generation() != generation {
				t.Errorf("%s: status %v, generation %d", name, s, e.Generation())
			}
			wantMetric(t, metrics, "ringmod_rules_last_reload_successful", 0)
		}
		write(t, file, denyOther)
		time.Sleep(time.Second)
		want(t, e, "allowed")
		wantMetric(t, metrics, "ringmod_rules_last_reload_successful", 1)
	})
}

func TestYoungZipIsServedOnceItIsOldEnough(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := &ages{since: time.Now().Add(-6 * day)}
		e, _ := open(t, minAge, engine.Config{Ages: a})
		want(t, e, "denied")
		time.Sleep(day + time.Second)
		want(t, e, "allowed")
		want(t, e, "allowed")
		if len(a.queries) != 2 || !a.queries[0].Download {
			t.Errorf("got the queries %+v, want two for downloads", a.queries)
		}
	})
}

func TestFailedAgeLookupFailsOnlyRequestsThatDependOnIt(t *testing.T) {
	t.Parallel()
	for rules, result := range map[string]string{
		minAge:          "busy",
		minAge + dryRun: "allowed",
		denyOther:       "allowed",
		deny + strings.TrimPrefix(minAge, "rules:\n"): "denied",
	} {
		e, _ := open(t, rules, engine.Config{Ages: &ages{err: &cacheapi.Error{Reason: cacheapi.Busy}}})
		want(t, e, result)
	}
	e, _ := open(t, minAge, engine.Config{Ages: &ages{err: os.ErrClosed}, Private: privacy.New(path)})
	want(t, e, "allowed")
}

func TestMinAgeInTheQueryWorksWithoutARulesFile(t *testing.T) {
	t.Parallel()
	e, err := engine.New(engine.Config{Ages: &ages{since: time.Now().Add(-2 * day)}})
	if err != nil {
		t.Fatal(err)
	}
	for age, denied := range map[time.Duration]bool{0: false, day: false, 3 * day: true} {
		d, err := e.Decide(t.Context(), engine.Query{Path: path, Versions: []string{"v1.0.0"}, MinAge: age})
		if err != nil || d[0].Denied != denied {
			t.Errorf("%v: got %+v, %v", age, d, err)
		}
	}
}

func TestRequestsWaitWhileTheDatabaseLoads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &database{delay: 10 * time.Second, absent: true}
		d.next.Store(malware(t))
		e, _ := open(t, vulnerable, engine.Config{VulnDB: d})
		if e.MayPrefetch(t.Context(), zip) {
			t.Error("the zip may be prefetched before the database is loaded")
		}
		want(t, e, "denied")
		time.Sleep(400 * day)
		want(t, e, "denied")
	})
}

func TestUnreachableDatabaseFailsOnlyRequestsThatDependOnIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for rules, result := range map[string]string{
			vulnerable:          "busy",
			vulnerable + dryRun: "allowed",
			strings.Replace(vulnerable, path, "example.com/other", 1): "allowed",
			deny + strings.TrimPrefix(vulnerable, "rules:\n"):         "denied",
		} {
			e, _ := open(t, rules, engine.Config{VulnDB: &database{}})
			want(t, e, result)
		}
	})
}

func TestZipsAreServedUntilTheClusterHasADatabase(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, metrics := &database{delay: 30 * time.Second, absent: true}, prometheus.NewRegistry()
		e, _ := open(t, vulnerable, engine.Config{VulnDB: d, Metrics: metrics})
		go func() { _ = e.Run(t.Context()) }()
		time.Sleep(time.Minute)
		start, generation := time.Now(), e.Generation()
		want(t, e, "allowed")
		if time.Since(start) > 0 {
			t.Errorf("the request waited %v", time.Since(start))
		}
		wantMetric(t, metrics, "ringmod_rules_vulndb_missing", 1)
		d.next.Store(malware(t))
		time.Sleep(20 * time.Second)
		want(t, e, "denied")
		if e.Status().GetDatabaseMissing() || e.Generation() == generation {
			t.Errorf("status %v, generation %d", e.Status(), e.Generation())
		}
	})
}

func TestOnlyRulesThatUseTheDatabaseLoadIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &database{}
		e, file := open(t, deny, engine.Config{VulnDB: d})
		go func() { _ = e.Run(t.Context()) }()
		time.Sleep(time.Hour)
		before := d.loads.Load()
		write(t, file, vulnerable)
		time.Sleep(time.Minute)
		if before != 0 || d.loads.Load() == 0 {
			t.Errorf("%d loads before the rule, %d after it", before, d.loads.Load())
		}
	})
}

func TestCachedDecisionEndsWithTheGracePeriod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &database{}
		d.current.Store(vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "GO-2000-1", Module: path, Fixed: "v1.0.1", Published: time.Now()}))
		e, _ := open(t, vulnerable, engine.Config{VulnDB: d})
		decisions, err := e.Decide(t.Context(), engine.Query{Path: path, Versions: []string{"v1.0.0"}})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(decisions[0].Recheck) - time.Second)
		want(t, e, "grace")
		time.Sleep(time.Second)
		want(t, e, "denied")
	})
}

func TestMalwareIsDeniedUnderAnotherLetterCase(t *testing.T) {
	t.Parallel()
	d := &database{}
	d.current.Store(vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "MAL-2000-1", Module: "github.com/Owner/repo"}))
	e, _ := open(t, strings.Replace(vulnerable, path, "'*'", 1), engine.Config{VulnDB: d})
	if v, err := e.CheckZip(t.Context(), "github.com/owner/!repo/@v/v1.0.0.zip", false, nil); err != nil || v == nil || !v.Denied {
		t.Errorf("got %+v, %v", v, err)
	}
}

func TestMayPrefetchNeedsNoAgeLookup(t *testing.T) {
	t.Parallel()
	for rules, allowed := range map[string]bool{deny: false, minAge: true, denyOther: true, deny + dryRun: true, minAge + dryRun: true} {
		a := &ages{}
		e, _ := open(t, rules, engine.Config{Ages: a})
		if e.MayPrefetch(t.Context(), zip) != allowed || !e.MayPrefetch(t.Context(), path+"/@v/v1.0.0.mod") || len(a.queries)+len(e.Recent()) > 0 {
			t.Errorf("%q: want %v without queries or decisions; got the queries %v", rules, allowed, a.queries)
		}
	}
}

func TestRecordIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		metrics := prometheus.NewRegistry()
		e, _ := open(t, deny, engine.Config{Metrics: metrics, Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
		repeated, denial := module.Version{Path: path, Version: "v2.0.0+incompatible"}, policy.Decision{Denied: true, Kind: policy.Deny, Line: 2}
		for i := range 500 {
			e.Record(module.Version{Path: path, Version: fmt.Sprintf("v1.0.%d", i)}, denial, "")
			e.Record(repeated, denial, "ci")
			e.Record(repeated, policy.Decision{}, "ignored")
		}
		recent := e.Recent()
		if first := recent[0]; len(recent) != 200 || first.GetVersion() != repeated.Version || first.GetCount() != 500 || first.GetReader() != "ci" || recent[1].GetVersion() != "v1.0.499" {
			t.Errorf("got %d decisions, starting with %v", len(recent), recent[:2])
		}
		if lines, repeats := strings.Count(log.String(), "\n"), strings.Count(log.String(), repeated.Version); lines != 20 || repeats != 1 {
			t.Errorf("got %d log lines, %d of them for the repeated decision", lines, repeats)
		}
		wantMetric(t, metrics, "ringmod_rules_decisions_total", 1000)
	})
}
