package direct_test

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

func TestBriefFailureOfAHostCostsNeitherTheRequestNorTheClone(t *testing.T) {
	t.Parallel()
	for name, profile := range map[string]gitserver.Profile{
		"overload":         {Manner: gitserver.GitLab, Overloads: 1},
		"dropped listings": {Drops: 2},
		"dropped fetches":  {Drops: 2, DropAfter: 1},
		"lagging replica":  {Lagging: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.repo.Commit(ballast(), "v1.1.0")
			mustFetch(t, h.direct, team+"/@v/v1.1.0.mod")
			h.setProfile(t, profile)
			h.wantCost(t, 0, func() { h.wantCommit(t, "v1.2.0", h.repo.Commit(filesOf("v1.2.0"), "v1.2.0")) })
		})
	}
}

func TestNoMessageOfAHostRemovesAClone(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.wantRelease(t, "v1.0.0")
	h.release("v1.1.0")
	before := h.cloneFiles("objects/pack/*")
	for _, message := range []string{"No space left on device", "packfile is corrupt", "unknown words"} {
		h.onFetch(func(w http.ResponseWriter, _ bool, _ func(http.ResponseWriter)) {
			fmt.Fprintf(w, "%04xERR %s", len(message)+8, message)
		})
		wantUnavailable(t, h.direct, team+"/@v/v1.1.0.mod")
		if after := h.cloneFiles("objects/pack/*"); !slices.Equal(after, before) {
			t.Fatalf("%s: got the packs %q, want %q", message, after, before)
		}
	}
}

func TestGitWaitsForTheDelayThatTheHostNames(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusForbidden, http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			var notBefore atomic.Pointer[time.Time]
			var retryAfter atomic.Value
			retryAfter.Store("2")
			h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if !r.URL.Query().Has("service") {
					next.ServeHTTP(w, r)
					return
				}
				if notBefore.CompareAndSwap(nil, new(time.Now().Add(2*time.Second))) {
					w.Header().Set("Retry-After", retryAfter.Load().(string))
					w.WriteHeader(status)
					return
				}
				if early := time.Until(*notBefore.Load()); early > 0 {
					t.Errorf("a request came %v too early", early)
				}
				next.ServeHTTP(w, r)
			})
			mustFetch(t, h.direct, team+"/@v/v1.0.0.mod")

			retryAfter.Store("600")
			notBefore.Store(nil)
			_, err := fetch(t, h.direct, team+"/@v/v1.9.0.mod")
			if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.Busy || e.RetryAfter != 10*time.Minute {
				t.Errorf("got %v, want Busy with the named delay", err)
			}
		})
	}
}

func TestRequestsAreNotRepeatedDuringAnOutage(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	var listings atomic.Int32
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Query().Has("service") {
			listings.Add(1)
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		next.ServeHTTP(w, r)
	})
	for _, want := range []int32{4, 1} {
		wantUnavailable(t, h.direct, team+"/@v/list")
		if got := listings.Swap(0); got != want {
			t.Errorf("got %d listings, want %d", got, want)
		}
	}
}

func TestBranchesThatMoveBetweenAnyTwoConnectionsAreFetchedByName(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.repo.Git("checkout", "-qb", "other")
	old := h.repo.Commit(filesOf("old"))
	h.setProfile(t, gitserver.Profile{ProtocolV0: true})
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Query().Has("service") {
			for _, branch := range []string{"refs/heads/main", "refs/heads/other"} {
				h.repo.Git("update-ref", branch, h.repo.Git("commit-tree", "-p", branch, "-m", "push", branch+"^{tree}"))
			}
		}
		next.ServeHTTP(w, r)
	})
	if got := mustFetch(t, h.direct, team+"/@v/main.info"); !strings.Contains(got, "v1.0.1-0.") {
		t.Errorf("got %s", got)
	}
	h.wantCommit(t, old, old)
	if _, err := fetch(t, h.direct, team+"/@v/0123456.info"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("an unknown hash: got %v, want NotFound", err)
	}
}

func TestReplicaThatLacksAListedCommitNeverMeansNotFound(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	old, replica := h.repo.Commit(filesOf("old")), h.repo.Commit(filesOf("replica"))
	recent, primary := h.repo.Commit(filesOf("recent")), h.repo.Commit(filesOf("primary"))
	h.setProfile(t, gitserver.Profile{ProtocolV0: true})
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		tip := primary
		if bases, _ := filepath.Glob(filepath.Join(h.dir, "visits", "*", "packed-refs")); len(bases) > 0 { // a fetch is running
			tip = replica
		}
		h.repo.Git("update-ref", "refs/heads/main", tip)
		next.ServeHTTP(w, r)
	})
	h.wantCommit(t, old, old)
	wantUnavailable(t, h.direct, team+"/@v/"+recent+".info")
}

func TestStalledFetchDoesNotBlockOtherVersions(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.release("v1.1.0")
	stalled, resume := make(chan struct{}), make(chan struct{})
	var fetches atomic.Int32
	h.onFetch(func(w http.ResponseWriter, _ bool, serve func(http.ResponseWriter)) {
		if fetches.Add(1) == 1 {
			close(stalled)
			<-resume
		}
		serve(w)
	})
	var first sync.WaitGroup
	defer first.Wait()
	defer close(resume)
	first.Go(func() {
		if _, err := fetch(t, h.direct, team+"/@v/v1.0.0.mod"); err != nil {
			t.Error(err)
		}
	})
	<-stalled
	mustFetch(t, h.direct, team+"/@v/v1.1.0.mod")
	if n := fetches.Load(); n != 2 {
		t.Errorf("got %d fetches, want the stalled one and one more", n)
	}
}

func TestFailedLoginIsARejectionWhateverTheHostAdds(t *testing.T) {
	t.Parallel()
	const hidden = "remote: You may not have access to this repository or it no longer exists in this workspace.\n"
	for output, want := range map[string]int{
		hidden + "fatal: Authentication failed for 'https://x/'":                        1,
		"remote: TF401019: no repository\nfatal: The requested URL returned error: 401": 1,
		hidden + "fatal: The requested URL returned error: 403":                         0,
	} {
		probing, rejected := withProber(t)
		d := failingDirect(t, inClone+output, func(cfg *direct.Config) {
			probing(cfg)
			withEntry(t, "git.example.com: {token: hunter2}")(cfg)
		})
		if _, err := fetch(t, d, team+"/@v/list"); cacheapi.ReasonOf(err) != cacheapi.Denied {
			t.Errorf("%q: got %v", output, err)
		}
		eventually(t, fmt.Sprintf("%d rejected entries for %q", want, output), func() bool { return len(rejected()) == want })
	}
}
