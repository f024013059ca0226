package prober_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// hangs is an outcome for which host lets a request wait until its deadline.
const hangs prober.Outcome = 255

// host is a source whose modules work, unless they have another outcome. The path "" stands for all.
type host struct {
	*prober.Prober

	source prober.Source

	mu       sync.Mutex
	outcomes map[string]prober.Outcome
	requests []string
}

func newProber(db table.DB) *prober.Prober { return prober.New(configWith(db)) }

func configWith(db table.DB) prober.Config {
	return prober.Config{
		Tables:       db,
		IsPathLookup: func(t target.Target) bool { return strings.HasSuffix(t.Path, "/pkg") },
		IsStored:     func(string) bool { return false },
		CheckPath: func(_ context.Context, path string) error {
			if strings.HasSuffix(path, "/secret") {
				return errors.New("private")
			}
			return nil
		},
	}
}

// start runs a Prober until stop is called or the test ends.
func start(t *testing.T, db table.DB) (p *prober.Prober, stop func()) {
	t.Helper()
	p = newProber(db)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = p.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return p, stop
}

func newHost(p *prober.Prober, name string, configured bool) *host {
	h := &host{Prober: p, outcomes: map[string]prober.Outcome{}}
	h.source = prober.Source{Host: "git.test", Name: name, Configured: configured, HasEntry: configured, Request: h.request}
	return h
}

func (h *host) request(ctx context.Context, t target.Target) prober.Result {
	h.mu.Lock()
	h.requests = append(h.requests, t.Path)
	h.mu.Unlock()
	outcome := h.outcomeOf(t.Path)
	if outcome == hangs {
		<-ctx.Done()
		outcome = prober.Unavailable
	}
	return prober.Result{Outcome: outcome}
}

func (h *host) outcomeOf(path string) prober.Outcome {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range []string{strings.TrimPrefix(path, "git.test/"), ""} {
		if outcome, ok := h.outcomes[key]; ok {
			return outcome
		}
	}
	return prober.Supplied
}

func (h *host) set(module string, outcome prober.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.outcomes[module] = outcome
}

// get plays a client that requests a version of each module.
func (h *host) get(modules string) {
	for name := range strings.FieldsSeq(modules) {
		path := "git.test/" + name
		sample := prober.Sample{Group: path, File: target.MustParse(path + "/@v/v1.0.0.info")}
		switch outcome := h.outcomeOf(path); outcome {
		case prober.Supplied:
			h.Supplied(h.source, sample)
		case hangs:
			h.Failed(h.source, sample, prober.Unavailable)
		default:
			h.Failed(h.source, sample, outcome)
		}
	}
}

// testsIn returns the modules that tests request in a period.
func (h *host) testsIn(d time.Duration) []string {
	h.mu.Lock()
	h.requests = nil
	h.mu.Unlock()
	time.Sleep(d)
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.requests)
}

// reported summarizes the problems in a report.
func reported(p *prober.Prober) string {
	synctest.Wait()
	var r ringmodv1.MemberReport
	p.AddTo(&r)
	var all []string
	doubt := map[bool]string{true: "?"}
	for _, c := range r.GetRejectedCredentials() {
		all = append(all, c.GetEntry()+doubt[c.GetUncertain()])
	}
	for _, p := range r.GetSourceProblems() {
		all = append(all, strings.TrimPrefix(p.GetKind().String(), "SOURCE_PROBLEM_KIND_")+doubt[p.GetUncertain()])
	}
	return strings.Join(all, " ")
}

func TestSourceIsReportedOnlyIfAllThatItSuppliedFails(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		supplied, broken, failed string // broken is "" for all modules
		outcome                  prober.Outcome
		unconfigured             bool
		want                     string
	}{
		"typo":                              {supplied: "a", broken: "typo", failed: "typo", outcome: prober.NoAccess},
		"deleted repository":                {supplied: "a b", broken: "b", failed: "b", outcome: prober.NoAccess},
		"the newest repositories deleted":   {supplied: "a b c d e", broken: "b c d e", failed: "e", outcome: prober.NoAccess},
		"only repository":                   {supplied: "a", failed: "a", outcome: prober.NoAccess, want: "team?"},
		"only repository, in two modules":   {supplied: "a a/v2", failed: "a", outcome: prober.NoAccess, want: "team?"},
		"only repository, login rejected":   {supplied: "a", failed: "a", outcome: prober.LoginRequired, want: "team"},
		"lost access":                       {supplied: "a b", failed: "new", outcome: prober.NoAccess, want: "team"},
		"empty proxy":                       {supplied: "a b", failed: "new", outcome: prober.NotFound, want: "ONLY_NOT_FOUND"},
		"hanging host":                      {supplied: "a b c", failed: "a", outcome: hangs, want: "ERRORS"},
		"path lookup":                       {supplied: "a b", failed: "a/pkg", outcome: prober.NotFound},
		"sample has become private":         {supplied: "a secret", broken: "a", failed: "a", outcome: prober.Unavailable, want: "ERRORS"},
		"new entry, wrong token":            {failed: "a", outcome: prober.LoginRejected, want: "team"},
		"new entry, no login":               {failed: "a b c", outcome: prober.LoginRequired},
		"new proxy, one mistake":            {failed: "a a/b a/b/c", outcome: prober.NotFound},
		"new proxy, wrong URL":              {failed: "a b c", outcome: prober.NotFound, want: "ONLY_NOT_FOUND?"},
		"made-up host":                      {failed: "a b c", outcome: prober.Unavailable, unconfigured: true},
		"public host is down":               {supplied: "a", failed: "a", outcome: prober.Unavailable, unconfigured: true, want: "ERRORS"},
		"public host deleted its only repo": {supplied: "a", failed: "a", outcome: prober.Refused, unconfigured: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p, _ := start(t, new(tabletest.DB))
				h := newHost(p, "team", !tt.unconfigured)
				h.get(tt.supplied)
				for module := range strings.SplitSeq(tt.broken, " ") {
					h.set(module, tt.outcome)
				}
				h.get(tt.failed)
				time.Sleep(80 * time.Second)
				if got := reported(p); got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
				h.mu.Lock()
				clear(h.outcomes)
				h.mu.Unlock()
				time.Sleep(2 * time.Minute)
				if got, tests := reported(p), h.testsIn(time.Hour); got != "" || len(tests) > 0 {
					t.Errorf("after the repair: got %q and the tests %q", got, tests)
				}
			})
		})
	}
}

func TestExpiredTokenIsFoundBesideOthersAndAfterARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := new(tabletest.DB)
		p, stop := start(t, db)
		newHost(p, "red", true).get("red/a red/b")
		stop()

		p, _ = start(t, db)
		red, blue := newHost(p, "red", true), newHost(p, "blue", true)
		red.set("", prober.NoAccess)
		red.get("red/new")
		for range 60 {
			blue.get("blue/a")
			time.Sleep(time.Second)
		}
		if got := reported(p); got != "red" {
			t.Errorf("got %q, want red", got)
		}
	})
}

func TestRejectionOfOneOfGitsLoginsOutlastsTheSuccessOfOthers(t *testing.T) {
	t.Parallel()
	for end, outcome := range map[string]prober.Outcome{"renewed": prober.Supplied, "deleted": prober.NoAccess} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := start(t, new(tabletest.DB))
			h := newHost(p, "helper", true)
			h.source.HasEntry = false
			h.get("red blue")
			h.set("red", prober.LoginRejected)
			h.set("typo", prober.LoginRejected)
			h.get("red typo")
			for range 60 {
				h.get("blue")
				time.Sleep(time.Second)
			}
			during := reported(p)
			h.set("red", outcome)
			time.Sleep(3 * time.Minute)
			if after := reported(p); during != "helper" || after != "" {
				t.Errorf("got %q, and %q once it is %s", during, after, end)
			}
		})
	}
}

func TestTyposOnANewProxyAreSoonForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "--upstream", true)
		h.set("", prober.NotFound)
		h.get("a b c")
		time.Sleep(2 * time.Minute)
		if got := reported(p); got != "" {
			t.Errorf("got %q", got)
		}
	})
}

func TestSuccessOfAClientMakesTheTestUnnecessary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "team", true)
		h.set("typo", prober.NotFound)
		h.get("a typo b")
		if tests := h.testsIn(time.Hour); len(tests) > 0 {
			t.Errorf("got the tests %q", tests)
		}
	})
}

func TestThrottledTestProvesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "team", true)
		h.get("a b")
		h.set("", prober.NoAccess)
		h.set("a", prober.Inconclusive)
		h.get("b")
		time.Sleep(time.Minute)
		during := reported(p)
		h.set("a", prober.NoAccess)
		time.Sleep(time.Minute)
		if after := reported(p); during != "" || after != "team" {
			t.Errorf("got %q during the pause and %q after it", during, after)
		}
	})
}

func TestHostGetsFewTestsHoweverManyClientsAndCredentialsFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "", true)
		asEachTeam := func(modules string) {
			for team := range 100 {
				h.source.Name = fmt.Sprint(team)
				h.get(modules)
			}
		}
		asEachTeam("a b c")
		h.set("", prober.Unavailable)
		for range 600 {
			asEachTeam("a")
			time.Sleep(time.Second)
		}
		if n := len(h.testsIn(10 * time.Minute)); n == 0 || n > 121 {
			t.Errorf("got %d requests in 10 minutes, want one in 5 seconds", n)
		}
	})
}

func TestOnlyCertainProblemsOfConfiguredSourcesOutlastAnHourWithoutClients(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		supplied   string
		configured bool
		lasts      bool
	}{{"a b", true, true}, {"a", true, false}, {"a b", false, false}} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := start(t, new(tabletest.DB))
			h := newHost(p, "team", tt.configured)
			h.get(tt.supplied)
			h.set("", prober.Refused)
			h.get("a")
			time.Sleep(59 * time.Minute)
			before := reported(p)
			time.Sleep(2 * time.Minute)
			if after := reported(p); before == "" || (after != "") != tt.lasts || p.IsUnknown("git.test") == tt.configured {
				t.Errorf("%+v: got %q, and after an hour %q", tt, before, after)
			}
		})
	}
}

func TestMadeUpHostsDisplaceNoSamplesAndRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		known, madeUp := newHost(p, "team", false), newHost(p, "team", false)
		known.get("a")
		madeUp.set("", prober.Unavailable)
		for i := range 1500 {
			madeUp.source.Host = fmt.Sprint("h", i)
			madeUp.get("a")
		}
		r := &ringmodv1.MemberReport{
			Hosts:  []*ringmodv1.HostReport{{Host: "git.test"}, {Host: "h1499:443"}, {Host: "forward.test:3128"}},
			Routes: []*ringmodv1.UpstreamRoute{{Source: "vcs/git.test"}, {Source: "vcs/h1499"}},
		}
		p.AddTo(r)
		hosts := r.GetHosts()
		if !p.HasSupplied(known.source) || hosts[0].GetUnknown() || !hosts[1].GetUnknown() || hosts[2].GetUnknown() || len(r.GetRoutes()) != 1 {
			t.Errorf("got %v", r)
		}
	})
}

func TestProxySeemsEmptyAfterThreeUnrelatedModulesUntilATestPasses(t *testing.T) {
	t.Parallel()
	for missing, want := range map[string]bool{"x y": false, "x x/y x/y/z": false, "x y a/pkg": false, "x y z": true} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := start(t, new(tabletest.DB))
			h := newHost(p, "--upstream", true)
			h.get("a")
			h.set("", prober.NotFound)
			h.set("a", prober.Supplied)
			h.get(missing)
			atFirst := p.SeemsEmpty("git.test")
			time.Sleep(time.Minute)
			if later := p.SeemsEmpty("git.test"); atFirst != want || later {
				t.Errorf("%s: got %t, and then %t", missing, atFirst, later)
			}
		})
	}
}

// BenchmarkProber measures a node with as many sources as it keeps.
func BenchmarkProber(b *testing.B) {
	p := newProber(new(tabletest.DB))
	h := newHost(p, "team", true)
	for i := range 1024 {
		h.source.Host = fmt.Sprint("h", i)
		h.get("a b c")
	}
	sample := prober.Sample{Group: "git.test/a", File: target.MustParse("git.test/a/@v/list")}
	b.Run("request", func(b *testing.B) {
		for b.Loop() {
			p.Supplied(h.source, sample)
		}
	})
	b.Run("report", func(b *testing.B) {
		for b.Loop() {
			p.AddTo(&ringmodv1.MemberReport{})
		}
	})
}
