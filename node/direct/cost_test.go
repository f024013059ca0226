package direct_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// ballastSize is the size of a file whose transfer the tests detect.
const ballastSize = 200_000

func ballast() map[string]string {
	data := make([]byte, ballastSize)
	_, _ = rand.Read(data)
	return map[string]string{"data": string(data)}
}

// buryBallast adds a large file that only the history has, and returns the last commit.
func (h *host) buryBallast() string {
	h.repo.Commit(ballast())
	return h.repo.Commit(map[string]string{"data": ""})
}

// wantCost checks how many times ballastSize the host sends during do.
func (h *host) wantCost(t *testing.T, want int64, do func()) {
	t.Helper()
	before := h.Sent()
	do()
	if sent := h.Sent() - before; sent >= (want+1)*ballastSize {
		t.Errorf("the host has sent %d bytes, want about %d", sent, want*ballastSize)
	}
}

func (h *host) setProfile(t *testing.T, p gitserver.Profile) {
	t.Helper()
	if err := h.SetProfile("git.example.com", p); err != nil {
		t.Fatal(err)
	}
}

// wantCommit checks the commit to which a query resolves.
func (h *host) wantCommit(t *testing.T, query, commit string) {
	t.Helper()
	if got := mustFetch(t, h.direct, team+"/@v/"+query+".info"); !strings.Contains(got, `"Hash":"`+commit) {
		t.Errorf("%s: got %s, want the commit %s", query, got, commit)
	}
}

func TestQueriesThatTagsDecideFetchNoHistory(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.buryBallast()
	release := h.repo.Commit(filesOf("v1.1.0"), "v1.1.0")
	h.repo.Git("branch", "stable")
	h.repo.Commit(map[string]string{"go.mod": "module " + team + "\nretract v1.2.0\n"}, "v1.2.0")
	h.repo.Git("rm", "-q", "go.mod")
	incompatible := h.repo.Commit(nil, "v2.0.0")
	h.repo.Commit(map[string]string{"go.mod": "module " + team + "/v3\n"}, "v3.0.0")
	h.wantCost(t, 0, func() {
		for query, commit := range map[string]string{
			"v1": release, "v1.1.0+meta": release, "stable": release, release[:8]: release, "v2.0.0": incompatible, "v2": incompatible,
		} {
			h.wantCommit(t, query, commit)
		}
		if got := mustFetch(t, h.direct, team+"/@latest"); !strings.Contains(got, release) {
			t.Errorf("@latest: got %s, want v1.1.0", got)
		}
		for _, query := range []string{"v3.0.0", "v4.0.0", "v1.2", "main"} {
			if _, err := fetch(t, h.direct, team+"/@v/"+query+".info"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
				t.Errorf("%s: got %v, want NotFound", query, err)
			}
		}
	})
}

func TestOneBranchGivesTheAnswerOfTheGoCommand(t *testing.T) {
	t.Parallel()
	needGoToTrustTheServer(t)
	h := newHost(t)
	h.repo.Git("checkout", "-qb", "release")
	h.buryBallast()
	h.repo.Commit(filesOf("v1.4.0"), "v1.4.0", "v1.4", "v1.4.0+meta")
	h.repo.Commit(map[string]string{"go.mod": "module " + team + "\nretract v1.1.0\n"}, "v1.5.0")
	h.repo.Git("checkout", "-q", "main")
	h.repo.Commit(ballast(), "v1.1.0")
	old := h.repo.Commit(filesOf("old"))
	h.repo.Commit(filesOf("new"))
	type answer struct {
		Version, Time string
		Origin        struct{ Hash, TagSum string }
	}
	for _, query := range []string{"main", old} {
		var got, want answer
		h.direct, _ = newDirect(t, nil, withServer(h.Server, func(*direct.Config) {}))
		h.wantCost(t, 1, func() { _ = json.Unmarshal([]byte(mustFetch(t, h.direct, team+"/@v/"+query+".info")), &got) })
		cmd := exec.CommandContext(t.Context(), "go", "list", "-m", "-json", team+"@"+query)
		cmd.Dir = t.TempDir()
		cmd.Env = append(h.Env(), "PATH="+os.Getenv("PATH"), "GOPATH="+cmd.Dir, "GOCACHE="+cmd.Dir, "GOPRIVATE=*", "GOTOOLCHAIN=local", "GIT_CONFIG_NOSYSTEM=1")
		out, err := cmd.Output()
		if err != nil || json.Unmarshal(out, &want) != nil || got != want || got.Origin.TagSum == "" {
			t.Errorf("%s: got %+v, want %+v (%v)", query, got, want, err)
		}
	}
}

func TestHistoryOfManyBranchesIsNotFetchedAgainAfterARestart(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	var stream strings.Builder
	for i := range 300 {
		fmt.Fprintf(&stream, "commit refs/heads/renovate/%d\ncommitter n <n@example.com> %d +0000\ndata 0\nfrom refs/tags/v1.0.0\n\n", i, 1600000000+i)
	}
	if _, err := h.Import(t.Context(), team, stream.String()); err != nil {
		t.Fatal(err)
	}
	old := h.buryBallast()
	h.repo.Commit(filesOf("next"))
	h.wantCommit(t, old[:7], old) // needs all refs
	h.direct, _ = newDirect(t, nil, withServer(h.Server, func(cfg *direct.Config) { cfg.Dir = h.dir }))
	h.setProfile(t, gitserver.Profile{Overloads: 100})
	h.wantCommit(t, old, old)
	h.setProfile(t, gitserver.Profile{})
	h.wantCost(t, 0, func() { h.wantCommit(t, "main", h.repo.Commit(filesOf("pushed"))) })
}

func TestRefsOfPullRequestsAreListedOnlyByOldHostsAndThenReused(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	if err := h.AddPullRefs(t.Context(), team, 10_000); err != nil {
		t.Fatal(err)
	}
	h.wantCost(t, 0, func() { h.wantCommit(t, "!h!e!a!d", h.repo.Git("rev-parse", "HEAD")) })
	h.setProfile(t, gitserver.Profile{ProtocolV0: true})
	mustFetch(t, h.direct, team+"/@v/list")
	h.wantCost(t, 0, func() { mustFetch(t, h.direct, team+"/@v/v1.0.0.mod") })
}

func TestHeadFollowsTheDefaultBranch(t *testing.T) {
	t.Parallel()
	const head = "!h!e!a!d"
	h := newHost(t)
	h.repo.Git("branch", "stable")
	h.wantCommit(t, head, h.repo.Commit(filesOf("next")))
	h.repo.Git("symbolic-ref", "HEAD", "refs/heads/stable")
	h.wantCommit(t, head, h.repo.Git("rev-parse", "stable"))
	h.repo.Git("symbolic-ref", "HEAD", "refs/heads/unborn")
	if _, err := fetch(t, h.direct, team+"/@v/"+head+".info"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("got %v, want NotFound", err)
	}
}
