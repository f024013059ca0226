package sourcecheck

import (
	"cmp"
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/direct"
)

// repository needs no go-import page, and its host is never pinged, so the tests open no connection.
const repository = "code.test/m.hg"

// fixedPaths is a node that has a zip of repository.
type fixedPaths struct {
	pkgpath.Paths

	isModule absence.Answer
	above    bool
}

func (p fixedPaths) IsAboveModule(target.Target) bool { return p.above }

func (p fixedPaths) Examine(ctx context.Context, _ target.Target, accept func(context.Context, string) bool) absence.Path {
	return absence.Gather(func() bool { return accept(ctx, repository) }, func() absence.Answer { return p.isModule })
}

// slowVCS returns a VCS whose fetches end with err after the delay. Its proxies fail.
func slowVCS(t *testing.T, paths fixedPaths, delay time.Duration, err error) *VCS {
	t.Helper()
	noDNS := func(context.Context, string) ([]string, error) { return nil, context.DeadlineExceeded }
	d := direct.New(direct.Config{Dir: t.TempDir(), LookupHost: noDNS, Delegate: func(ctx context.Context, _ string, _ target.Target, _ cacheapi.Options) (*upstream.Response, bool, error) {
		return &upstream.Response{}, true, cmp.Or(work.Sleep(ctx, delay), err)
	}})
	if !d.HasLocation(t.Context(), repository+"/dir") {
		t.Fatal("a fetch would request a go-import page")
	}
	proxies := &fakeUpstream{err: &cacheapi.Error{Reason: cacheapi.Broken}}
	return NewVCS(d, func() pkgpath.Paths { return paths }, func() upstream.Source { return proxies }, refresh.New(), slog.New(slog.DiscardHandler))
}

func TestVersionControlIsAwaitedExceptForAPackageOfAProxiedModule(t *testing.T) {
	t.Parallel()
	const slow, quick = 2 * time.Second, time.Second / 4
	for name, tt := range map[string]struct {
		file                          string
		delay                         time.Duration
		isModule                      absence.Answer
		proxiesLack, proxied, assumed bool
	}{
		"list":                  {"list", quick, absence.No, true, true, true},
		"version":               {"v1.0.0.info", slow, absence.No, true, true, true},
		"version, quick host":   {"v1.0.0.info", quick, absence.No, true, true, false},
		"download":              {"v1.0.0.mod", slow, absence.No, true, true, false},
		"module":                {"list", slow, absence.Yes, true, true, false},
		"possibly a module":     {"list", slow, absence.Unanswered, true, true, false},
		"proxies may have it":   {"list", slow, absence.No, false, true, false},
		"parent is not proxied": {"list", slow, absence.No, true, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			v := slowVCS(t, fixedPaths{isModule: tt.isModule}, tt.delay, nil)
			v.proxied.Add(repository, tt.proxied)
			_, err := v.Fetch(t.Context(), target.MustParse(repository+"/dir/@v/"+tt.file), cacheapi.Options{ProxiesLack: tt.proxiesLack})
			if (err != nil) != tt.assumed || cacheapi.Details(err).Assumed != tt.assumed {
				t.Errorf("%s: got %v", name, err)
			}
			time.Sleep(abandonedTimeout)
		})
	}
}

func TestAssumedAbsenceEndsIfTheAbandonedFetchFindsAModule(t *testing.T) {
	t.Parallel()
	for late, found := range map[error]bool{nil: true, &cacheapi.Error{Reason: cacheapi.NotFound}: false} {
		synctest.Test(t, func(t *testing.T) {
			v, list := slowVCS(t, fixedPaths{isModule: absence.No}, time.Second, late), target.MustParse(repository+"/dir/@v/list")
			v.proxied.Add(repository, true)
			for _, assumed := range []bool{true, !found} {
				_, err := v.Fetch(t.Context(), list, cacheapi.Options{ProxiesLack: true})
				time.Sleep(2 * time.Second)
				if refreshed := !v.orders.Latest(list.Path).Given.IsZero(); cacheapi.Details(err).Assumed != assumed || refreshed != found {
					t.Errorf("late result %v: got %v, refreshed = %t", late, err, refreshed)
				}
			}
		})
	}
}

func TestUnansweredPingEndsOnlyALongWaitForAPathAboveAModule(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		pingTimeout, waited   time.Duration
		above, isModule, want bool
	}{
		"above a module":  {0, 3 * time.Second, true, false, true},
		"host responds":   {time.Hour, 3 * time.Second, true, false, false},
		"short wait":      {0, 2 * time.Second, true, false, false},
		"other path":      {0, 3 * time.Second, false, false, false},
		"itself a module": {0, 3 * time.Second, true, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			v := slowVCS(t, fixedPaths{above: tt.above}, 0, nil)
			v.proxied.Add(repository, !tt.isModule)
			ctx, cancel := context.WithTimeout(t.Context(), tt.pingTimeout)
			defer cancel()
			if got := v.isBlocked(ctx, target.MustParse(repository+"/@v/list"), time.Now().Add(-tt.waited)); got != tt.want {
				t.Errorf("%s: got %t", name, got)
			}
		})
	}
}
