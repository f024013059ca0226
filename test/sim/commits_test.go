package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	gitPrefix  = privateHost + "/git"
	gitLatency = 20 * time.Millisecond
	pseudo     = "v0.0.0-20240102030405-000000000000"
	// earlyCheckDue is a little more than the time after which a private document is checked again.
	earlyCheckDue = 3100 * time.Millisecond
)

// gitHost has the repositories below gitPrefix. A commit is a variant.
type gitHost struct {
	mu        sync.Mutex
	tags      map[module.Version]variant
	withdrawn map[variant]bool           // in all repositories
	cloned    map[[2]string]bool         // by region and module
	requests  map[target.Target][]string // the region of each
	delay     time.Duration
	fails     bool
}

func (h *gitHost) update(change func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change()
}

func (h *gitHost) tag(m module.Version, commit variant) { h.update(func() { h.tags[m] = commit }) }

func (h *gitHost) requestsFor(t target.Target) (regions []string) {
	h.update(func() { regions = append(regions, h.requests[t]...) })
	return regions
}

func (v variant) commit() string { return fmt.Sprintf("%040d", v) }

// commitIn returns the commit from which a file was built.
func commitIn(t target.Target, data []byte) variant {
	if t.Kind != target.Info {
		return variantOf(t, data)
	}
	n, err := strconv.Atoi(target.CommitOf(data))
	if err != nil {
		return corrupt
	}
	return variant(n)
}

// gitSource behaves like package direct for the modules of a gitHost.
type gitSource struct {
	ledgerSource

	host *gitHost
}

func (gitSource) IsDirect(path string) bool { return strings.HasPrefix(path, gitPrefix) }

func (s gitSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if !s.IsDirect(t.Path) {
		return s.ledgerSource.Fetch(ctx, t, v, o)
	}
	resp, delay, err := s.host.respond(s.region, t, o.VCS)
	if work.Sleep(ctx, delay) != nil {
		return nil, canceledError(ctx)
	}
	return resp, err
}

func (h *gitHost) respond(region string, t target.Target, o cacheapi.VCSOptions) (_ *upstream.Response, delay time.Duration, _ error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if o.OnlyCloned && !h.cloned[[2]string{region, t.Path}] {
		return nil, 0, &cacheapi.Error{Reason: cacheapi.NotCached, Source: "direct"}
	}
	h.requests[t], delay = append(h.requests[t], region), cmp.Or(h.delay, gitLatency)
	commit, isTagged := h.tags[t.Module()]
	resp := &upstream.Response{Source: "direct", TagMoved: o.Commit != "" && o.Commit != commit.commit()}
	if fixed, err := strconv.Atoi(o.Commit); err == nil && !h.withdrawn[variant(fixed)] {
		commit = variant(fixed)
	}
	data := fmt.Appendf(nil, `{"Version":%q,"Origin":{"VCS":"git","Hash":%q}}`, t.Version, commit.commit())
	switch {
	case h.fails:
		return nil, delay, &cacheapi.Error{Reason: cacheapi.Broken, Source: "direct"}
	case t.Kind == target.List:
		data = h.list(t.Path)
	case !isTagged:
		return nil, delay, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "direct"}
	case t.Kind != target.Info:
		data = commit.content(t)
	}
	h.cloned[[2]string{region, t.Path}] = t.Kind != target.List || h.cloned[[2]string{region, t.Path}]
	resp.Size, resp.Body = int64(len(data)), cacheapi.NewBytesBody(data)
	return resp, delay, nil
}

func (h *gitHost) list(path string) (list []byte) {
	for n := range maxVersions {
		if _, ok := h.tags[module.Version{Path: path, Version: versionOf(n)}]; ok {
			list = append(list, versionOf(n)+"\n"...)
		}
	}
	return list
}

type gitWorld struct {
	*nearestWorld

	host *gitHost
}

func runGit(t *testing.T, test func(w gitWorld)) {
	t.Helper()
	host := &gitHost{tags: map[module.Version]variant{}, withdrawn: map[variant]bool{}, cloned: map[[2]string]bool{}, requests: map[target.Target][]string{}}
	runRegions(t, func(o *config.Options, m *daemon.Machine) {
		source, _ := m.Upstream.(ledgerSource)
		o.Archive, m.Archive, o.Fetch, m.Upstream = "", nil, 0, gitSource{source, host}
	}, func(base retainedWorld) { test(gitWorld{&nearestWorld{retainedWorld: base}, host}) })
}

func gitVersion(mod, n int) module.Version {
	return module.Version{Path: fmt.Sprint(gitPrefix, mod), Version: versionOf(n)}
}

func (w gitWorld) wantCommit(region string, t target.Target, want variant, limit time.Duration) {
	w.t.Helper()
	if got := commitIn(t, w.download(region, t, limit)); got != want {
		w.t.Errorf("%s in %s is from commit %d, want %d", t, region, got, want)
	}
}

func (w gitWorld) statusOf(t target.Target) int {
	gw := w.machines["r1-g"]
	status, _, _ := w.request(gw.host, w.clients.client(gw), t.String(), nil)
	return status
}

// Each version's tag moves several times, while clients in three regions request single files.
func TestSeedsBuildAllFilesOfAVersionFromOneCommit(t *testing.T) {
	t.Parallel()
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		t.Helper()
		runGit(t, func(w gitWorld) {
			random := rand.New(rand.NewPCG(seed, 0))
			w.host.delay = []time.Duration{gitLatency, time.Second, 12 * time.Second}[seed%3]
			var running sync.WaitGroup
			for mod := range 60 {
				m, period := gitVersion(mod, 0), []time.Duration{regionTrip, 2 * time.Second, 3 * time.Minute}[mod%3]
				later := func(do func()) {
					delay := time.Duration(random.Int64N(int64(period)))
					running.Go(func() {
						time.Sleep(delay)
						do()
					})
				}
				w.host.tag(m, 0)
				for commit := range variant(4) {
					later(func() { w.host.tag(m, commit+1) })
				}
				var first sync.Map
				for range 6 {
					region, file := fmt.Sprint("r", 1+random.IntN(3)), filesOf(m)[random.IntN(3)]
					later(func() {
						got := commitIn(file, w.download(region, file, time.Minute))
						if want, _ := first.LoadOrStore(m, got); got != want || got == corrupt {
							t.Errorf("%s in %s is from commit %d, and an earlier file from %d", file, region, got, want)
						}
					})
				}
			}
			running.Wait()
		})
	})
}

func TestWithdrawnCommitGivesWayToTheTagWithOneZip(t *testing.T) {
	t.Parallel()
	runGit(t, func(w gitWorld) {
		for mod := range retainedModules {
			w.host.tag(gitVersion(mod, 0), 0)
			w.wantCommit("r1", filesOf(gitVersion(mod, 0))[0], 0, time.Second)
			w.host.tag(gitVersion(mod, 0), 1)
		}
		w.host.update(func() { w.host.withdrawn[0] = true })
		var clients sync.WaitGroup
		for mod := range retainedModules {
			for _, region := range []string{"r1", "r2", "r3"} {
				clients.Go(func() { w.wantCommit(region, filesOf(gitVersion(mod, 0))[2], 1, 3*time.Second) })
			}
		}
		clients.Wait()
	})
}

func TestCommitOfAVersionOutlastsARestartOfAllNodes(t *testing.T) {
	t.Parallel()
	runGit(t, func(w gitWorld) {
		m := gitVersion(0, 0)
		w.host.tag(m, 0)
		w.wantCommit("r1", filesOf(m)[1], 0, time.Second)
		w.host.tag(m, 1)
		w.sleep(10 * time.Second)
		for _, n := range w.withRole(ring.Node) {
			w.kill(n)
		}
		for _, n := range w.withRole(ring.Node) {
			w.restart(n)
		}
		w.settle()
		w.wantCommit("r3", filesOf(m)[2], 0, 2*time.Second)
	})
}

func TestOnlyTheFirstFileOfAVersionWaitsForOtherRegions(t *testing.T) {
	t.Parallel()
	runGit(t, func(w gitWorld) {
		const oneTrip, noTrip = regionTrip * 3 / 2, regionTrip / 2
		for mod := range 6 {
			tagged, untagged := gitVersion(mod, 0), module.Version{Path: gitVersion(mod, 0).Path, Version: pseudo}
			w.host.tag(tagged, 0)
			w.host.tag(untagged, 0)
			files := filesOf(tagged)
			w.wantCommit("r1", files[mod%3], 0, oneTrip)
			for _, file := range append(files, filesOf(untagged)...) {
				w.wantCommit("r1", file, 0, noTrip)
			}
			for _, file := range append(files, filesOf(untagged)...) { // copying comes before cloning
				w.wantCommit("r2", file, 0, 3*regionTrip)
				if got := w.host.requestsFor(file); len(got) != 1 {
					t.Errorf("%s was fetched in %v", file, got)
				}
			}
			start, missing := time.Now(), filesOf(gitVersion(100+mod, 0))[mod%3]
			if status := w.statusOf(missing); status != http.StatusNotFound || time.Since(start) > oneTrip {
				t.Errorf("%s: got %d after %v", missing, status, time.Since(start))
			}
		}
	})
}

func TestPushIsSeenWithinSeconds(t *testing.T) {
	t.Parallel()
	runGit(t, func(w gitWorld) {
		for mod := range 6 {
			list := listOf(gitVersion(mod, 0).Path)
			wantListed := func(versions int, when string) {
				t.Helper()
				if got := w.download("r1", list, time.Second); strings.Count(string(got), "\n") != versions {
					t.Errorf("%s, the list is %q", when, got)
				}
			}
			w.host.tag(gitVersion(mod, 0), 0)
			wantListed(1, "at first")
			w.host.tag(gitVersion(mod, 1), 0)
			w.download("r1", filesOf(gitVersion(mod, 1))[2], time.Second)
			time.Sleep(regionTrip)
			wantListed(2, "after a download")

			info := filesOf(gitVersion(mod, 2))[0]
			before := w.statusOf(info)
			w.host.tag(gitVersion(mod, 2), 0)
			if cached := w.statusOf(info); before != http.StatusNotFound || cached != http.StatusNotFound {
				t.Errorf("before the push: got %d, and then %d", before, cached)
			}
			time.Sleep(earlyCheckDue)
			w.download("r1", info, time.Second)
			wantListed(3, "after a few seconds")
		}
	})
}

func TestPathThatIsNoModuleKeepsIts404ForAMinute(t *testing.T) {
	t.Parallel()
	runGit(t, func(w gitWorld) {
		info := filesOf(gitVersion(0, 0))[0]
		for range 10 {
			w.statusOf(info)
			time.Sleep(earlyCheckDue)
		}
		if files, lists := w.host.requestsFor(info), w.host.requestsFor(listOf(info.Path)); len(files) != 1 || len(lists) != 0 {
			t.Errorf("the host got %d requests for the version, and %d for the list", len(files), len(lists))
		}
	})
}

func TestEarlyCheckThatFailsOrIsSlowDelaysOneRequestAndIsNotRepeated(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*gitHost){"fails": func(h *gitHost) { h.fails = true }, "slow": func(h *gitHost) { h.delay = 20 * time.Second }} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runGit(t, func(w gitWorld) {
				list := listOf(gitVersion(0, 0).Path)
				w.host.tag(gitVersion(0, 0), 0)
				w.download("r1", list, time.Second)
				w.host.update(func() { fault(w.host) })
				for _, limit := range []time.Duration{2100 * time.Millisecond, gitLatency, gitLatency, gitLatency} {
					time.Sleep(2 * earlyCheckDue)
					if got := w.download("r1", list, limit); string(got) != "v1.0.0\n" {
						t.Errorf("got %q", got)
					}
				}
				if got := w.host.requestsFor(list); len(got) != 2 {
					t.Errorf("the host got %d requests", len(got))
				}
			})
		})
	}
}

func TestSlowHostDelaysTheListsOfOnlyTwoRepositoriesPerNode(t *testing.T) {
	t.Parallel()
	runGit(t, func(w gitWorld) {
		const modules = 20
		listAll := func() time.Duration {
			start := time.Now()
			for mod := range modules {
				w.download("r1", listOf(gitVersion(mod, 0).Path), 2100*time.Millisecond)
			}
			return time.Since(start)
		}
		for mod := range modules {
			w.host.tag(gitVersion(mod, 0), 0)
		}
		listAll()
		w.host.update(func() { w.host.delay = 20 * time.Second })
		time.Sleep(earlyCheckDue)
		nodes := len(sliceutil.Filter(w.machines["r1-g"].running.Membership.View().Members(), func(m ring.Member) bool { return m.Region == "r1" }))
		if took, limit := listAll(), time.Duration(2*nodes)*2100*time.Millisecond; took > limit {
			t.Errorf("the lists took %v, want at most %v", took, limit)
		}
	})
}
