package direct_test

import (
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct"
)

func TestFilesOfAVersionComeFromOneCommitUntilItIsInvalidated(t *testing.T) {
	t.Parallel()
	var invalidated time.Time
	h := newHost(t, func(cfg *direct.Config) { cfg.Invalidated = func(string) time.Time { return invalidated } })
	const name = team + "/@v/v1.0.0.mod"
	before := mustFetch(t, h.direct, name)
	for cause, invalidate := range map[string]func(){
		"a purge or refresh": func() { invalidated = time.Now() },
		"an audit":           func() { _, _ = h.direct.Fetch(t.Context(), target.MustParse(name), cacheapi.Options{Revalidate: true}) },
	} {
		h.repo.Git("tag", "-f", "v1.0.0", h.repo.Commit(filesOf(cause)))
		if got := mustFetch(t, h.direct, name); got != before {
			t.Errorf("before %s: got %q, want %q", cause, got, before)
		}
		invalidate()
		before = mustFetch(t, h.direct, name)
		if before != filesOf(cause)["go.mod"] {
			t.Errorf("after %s: got %q", cause, before)
		}
	}
}

func TestFileThatNoClientRequestedDoesNotChooseTheCommitOfItsVersion(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	const name = team + "/@v/v1.0.0.mod"
	if _, err := h.direct.Fetch(t.Context(), target.MustParse(name), cacheapi.Options{Purpose: purpose.Completion}); err != nil {
		t.Fatal(err)
	}
	h.repo.Git("tag", "-f", "v1.0.0", h.repo.Commit(filesOf("moved")))
	if _, err := h.direct.Fetch(t.Context(), target.MustParse(team+"/@v/list"), cacheapi.Options{Revalidate: true}); err != nil {
		t.Fatal(err)
	}
	if got, want := mustFetch(t, h.direct, name), filesOf("moved")["go.mod"]; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestModulesOfOneRepositoryShareItsListingAndObjects(t *testing.T) {
	t.Parallel()
	const modules = 20
	h := newHost(t)
	files, tags := map[string]string{}, []string{}
	for i := range modules {
		files[fmt.Sprintf("m%d/go.mod", i)] = fmt.Sprintf("module %s/m%d\n", team, i)
		tags = append(tags, fmt.Sprintf("m%d/v1.0.0", i))
	}
	h.repo.Commit(files, tags...)
	var clients sync.WaitGroup
	for i := range modules {
		clients.Go(func() {
			for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.zip"} {
				if _, err := fetch(t, h.direct, fmt.Sprintf("%s/m%d/@v/%s", team, i, file)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	clients.Wait()
	if n := len(h.Requests()); n >= 2*modules { // each module needs its go-import page
		t.Errorf("got %d requests for %d modules", n, modules)
	}
	h.repo.Git("tag", "m0/v1.1.0")
	mustFetch(t, h.direct, team+"/m0/@v/v1.1.0.info") // the shared listing lacks it
}

func TestCommitThatNoRefReachesIsNotFoundAlthoughTheCloneHasIt(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	secret := h.repo.Commit(filesOf("secret"))
	mustFetch(t, h.direct, team+"/@v/"+secret+".info")
	h.repo.Git("reset", "--hard", "v1.0.0")
	if _, err := fetch(t, h.direct, team+"/@v/"+secret+".info"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("got %v, want NotFound", err)
	}
}

func TestRepositoryThatMovesIsFoundBeforeItsGoImportTagExpires(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	mustFetch(t, h.direct, team+"/@v/list")
	h.Repo("code.example.com/moved").Commit(filesOf("v1.1.0"), "v1.1.0")
	h.Name(team, "code.example.com/moved")
	h.Guard(team+".git", "nobody", "knows")
	h.wantRelease(t, "v1.1.0")
}

func TestMaintenancePageIsAFailureAndNotAnEmptyRepository(t *testing.T) {
	t.Parallel()
	var invalidated time.Time
	h := newHost(t, func(cfg *direct.Config) { cfg.Invalidated = func(string) time.Time { return invalidated } })
	h.Repo("git.example.com/empty")
	if _, err := fetch(t, h.direct, "git.example.com/empty/@v/list"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("an empty repository: got %v, want NotFound", err)
	}
	mustFetch(t, h.direct, team+"/@v/list")
	h.Intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) { html("<p>Back soon</p>")(w, r) })
	for _, invalidated = range []time.Time{{}, time.Now()} { // with and without the cached go-import tag
		wantUnavailable(t, h.direct, team+"/@v/list", team+"/@v/v1.0.0.info", team+"/@v/main.info")
	}
}

// fetchVCS returns a small file and the response's TagMoved.
func fetchVCS(t *testing.T, d *direct.Direct, name string, o cacheapi.VCSOptions) (text string, tagMoved bool) {
	t.Helper()
	resp, err := d.Fetch(t.Context(), target.MustParse(name), cacheapi.Options{VCS: o})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(data), resp.TagMoved
}

func TestFixedCommitIsUsedOnlyWhileARefReachesIt(t *testing.T) {
	t.Parallel()
	h := newHost(t, func(cfg *direct.Config) { cfg.Invalidated = nil })
	base := h.repo.Commit(filesOf("base"))
	first := h.repo.Commit(filesOf("first"), "v1.1.0")
	want := func(when, text string, moved bool) {
		t.Helper()
		got, gotMoved := fetchVCS(t, h.direct, team+"/@v/v1.1.0.mod", cacheapi.VCSOptions{Commit: first})
		if got != filesOf(text)["go.mod"] || gotMoved != moved {
			t.Errorf("%s: got %q, TagMoved = %v", when, got, gotMoved)
		}
	}
	want("at the tag", "first", false)
	h.repo.Git("tag", "-f", "v1.1.0", h.repo.Commit(filesOf("second")))
	want("after a move", "first", true)
	h.repo.Git("tag", "-d", "v1.1.0")
	want("without the tag", "first", true)
	h.repo.Git("reset", "--hard", base)
	h.repo.Commit(filesOf("rewritten"), "v1.1.0")
	want("after a forced push", "rewritten", true)
}

func TestOnlyClonedContactsNoHostWithoutAClone(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	const name = team + "/@v/v1.0.0.mod"
	_, err := h.direct.Fetch(t.Context(), target.MustParse(name), cacheapi.Options{VCS: cacheapi.VCSOptions{OnlyCloned: true}})
	if cacheapi.ReasonOf(err) != cacheapi.NotCached || len(h.Requests()) > 0 {
		t.Errorf("got %v after the requests %q", err, h.Requests())
	}
	want := mustFetch(t, h.direct, name)
	if got, _ := fetchVCS(t, h.direct, name, cacheapi.VCSOptions{OnlyCloned: true}); got != want {
		t.Errorf("with a clone: got %q", got)
	}
}

func TestEarlyCheckOfABranchFollowsAPush(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.repo.Git("checkout", "-b", "fix")
	for _, text := range []string{"first", "second"} {
		commit := h.repo.Commit(filesOf(text))
		for range 2 {
			if got, _ := fetchVCS(t, h.direct, team+"/@v/fix.info", cacheapi.VCSOptions{IsEarly: true}); target.CommitOf([]byte(got)) != commit {
				t.Errorf("got %s, want commit %s", got, commit)
			}
		}
	}
}

func TestRecentlyServedCommitIsDroppedOnceAListingLacksIt(t *testing.T) {
	t.Parallel()
	h := newHost(t, func(cfg *direct.Config) { cfg.Invalidated = func(string) time.Time { return time.Time{} } })
	base := h.repo.Commit(filesOf("base"))
	first := h.repo.Commit(filesOf("first"), "v1.1.0")
	mustFetch(t, h.direct, team+"/@v/v1.1.0.info")
	h.repo.Git("reset", "--hard", base)
	h.repo.Git("tag", "-f", "v1.1.0", h.repo.Commit(filesOf("rewritten")))
	mustFetch(t, h.direct, team+"/@v/list")
	if got, _ := fetchVCS(t, h.direct, team+"/@v/v1.1.0.mod", cacheapi.VCSOptions{Commit: first}); got != filesOf("rewritten")["go.mod"] {
		t.Errorf("got %q, want the file of the new commit", got)
	}
}
