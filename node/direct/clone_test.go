package direct_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// host is a repository with the module team, and a Direct that fetches from it and reuses its responses.
type host struct {
	*gitserver.Server

	repo     *gitserver.Repo
	direct   *direct.Direct
	dir      string          // of the Direct
	rejected func() []string // see withProber; may be nil
}

func newHost(t *testing.T, changes ...func(*direct.Config)) *host {
	t.Helper()
	h := &host{Server: gitserver.New(t)}
	h.repo = h.Repo(team)
	h.release("v1.0.0")
	h.direct, h.dir = newDirect(t, nil, withServer(h.Server, func(cfg *direct.Config) {
		cfg.Invalidated = func(string) time.Time { return time.Time{} }
		for _, change := range changes {
			change(cfg)
		}
	}))
	return h
}

func filesOf(version string) map[string]string {
	return map[string]string{"go.mod": "module " + team + " // " + version + "\n", "a.go": "package x // " + version + "\n"}
}

func (h *host) release(version string) { h.repo.Commit(filesOf(version), version) }

// wantRelease checks the go.mod and the zip of a version from release.
func (h *host) wantRelease(t *testing.T, version string) {
	t.Helper()
	files := filesOf(version)
	if got := mustFetch(t, h.direct, team+"/@v/"+version+".mod"); got != files["go.mod"] {
		t.Errorf("%s: got the go.mod %q", version, got)
	}
	if got, want := h1(t, h.direct, team, version), hashOf(t, team+"@"+version+"/", files); got != want {
		t.Errorf("%s: got %s, want %s", version, got, want)
	}
}

// cloneFiles returns the files of the clones that match a pattern.
func (h *host) cloneFiles(pattern string) []string {
	files, _ := filepath.Glob(filepath.Join(h.dir, "clones", "*", pattern))
	return files
}

// onFetch passes each request for objects to handle. serve gives the usual response.
func (h *host) onFetch(handle func(w http.ResponseWriter, shallow bool, serve func(http.ResponseWriter))) {
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if !bytes.Contains(body, []byte("command=fetch")) {
			next.ServeHTTP(w, r)
			return
		}
		handle(w, bytes.Contains(body, []byte("deepen 1")), func(w http.ResponseWriter) { next.ServeHTTP(w, r) })
	})
}

func TestDamagedCloneIsReplacedWithinTheRequest(t *testing.T) {
	t.Parallel()
	truncate := func(name string) error { return errors.Join(os.Chmod(name, 0o600), os.Truncate(name, 40)) }
	decay := func(name string) error { // changes neither the size nor the time
		info, statErr := os.Stat(name)
		data, err := os.ReadFile(name)
		if err != nil || statErr != nil {
			return errors.Join(err, statErr)
		}
		clear(data[len(data)/2 : len(data)-20])
		return errors.Join(os.Remove(name), os.WriteFile(name, data, 0o600), os.Chtimes(name, info.ModTime(), info.ModTime()))
	}
	for name, test := range map[string]struct {
		files  string
		damage func(string) error
	}{
		"no clone":           {"", os.RemoveAll},
		"no clones":          {"..", os.RemoveAll},
		"no sandbox":         {"../..", os.RemoveAll},
		"no pack":            {"objects/pack/*.pack", os.Remove},
		"truncated pack":     {"objects/pack/*.pack", truncate},
		"truncated index":    {"objects/pack/*.idx", truncate},
		"decayed pack":       {"objects/pack/*.pack", decay},
		"decayed index":      {"objects/pack/*.idx", decay},
		"truncated manifest": {"manifest.json", truncate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.wantRelease(t, "v1.0.0")
			for _, restart := range []bool{false, true} {
				files := h.cloneFiles(test.files)
				if len(files) == 0 {
					t.Fatal("nothing to damage")
				}
				for _, file := range files {
					if err := test.damage(file); err != nil {
						t.Fatal(err)
					}
				}
				if restart {
					h.direct, _ = newDirect(t, nil, withServer(h.Server, func(cfg *direct.Config) { cfg.Dir = h.dir }))
				}
				h.wantRelease(t, "v1.0.0")
			}
		})
	}
}

func TestFetchThatIsCutIsRepeatedOnceAndNeverMeansNotFound(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	var cuts atomic.Int32
	h.onFetch(func(w http.ResponseWriter, _ bool, serve func(http.ResponseWriter)) {
		switch cuts.Add(1) {
		case 1, 2:
			w.WriteHeader(http.StatusNotFound)
		case 3:
			whole := httptest.NewRecorder()
			serve(whole)
			_, _ = w.Write(whole.Body.Bytes()[:whole.Body.Len()-100])
		default:
			serve(w)
		}
	})
	wantUnavailable(t, h.direct, team+"/@v/v1.0.0.mod")
	h.wantRelease(t, "v1.0.0")
}

func TestFetchContinuesAfterItsClientHasLeft(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	ctx, leave := context.WithCancel(t.Context())
	left := make(chan struct{})
	var fetches atomic.Int32
	h.onFetch(func(w http.ResponseWriter, _ bool, serve func(http.ResponseWriter)) {
		fetches.Add(1)
		leave()
		<-left
		serve(w)
	})
	if _, err := h.direct.Fetch(ctx, target.MustParse(team+"/@v/v1.0.0.zip"), cacheapi.Options{}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a cancellation", err)
	}
	close(left)
	eventually(t, "the pack arrives", func() bool { return len(h.cloneFiles("manifest.json")) > 0 })
	h.wantRelease(t, "v1.0.0")
	if n := fetches.Load(); n != 1 {
		t.Errorf("got %d fetches, want 1", n)
	}
}

func TestTagDoesNotWaitForTheHistory(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.release("v1.1.0")
	h.repo.Commit(filesOf("next"))
	started, resume := make(chan struct{}, 8), make(chan struct{})
	h.onFetch(func(w http.ResponseWriter, shallow bool, serve func(http.ResponseWriter)) {
		if !shallow {
			started <- struct{}{}
			<-resume
		}
		serve(w)
	})
	var query sync.WaitGroup
	defer query.Wait()
	defer close(resume)
	query.Go(func() {
		if data, err := fetch(t, h.direct, team+"/@v/main.info"); !bytes.Contains(data, []byte("v1.1.1-0.")) {
			t.Errorf("got %s, %v", data, err)
		}
	})
	<-started
	h.wantRelease(t, "v1.0.0")
	mustFetch(t, h.direct, team+"/@latest")
}

func TestClonesAreEvictedWhenTheirRoomShrinks(t *testing.T) {
	t.Parallel()
	var room atomic.Int64
	room.Store(1 << 30)
	h := newHost(t, func(cfg *direct.Config) { cfg.Room = room.Load })
	h.wantRelease(t, "v1.0.0")
	var report ringmodv1.MemberReport
	h.direct.AddTo(t.Context(), &report)
	if report.GetClones() != 1 || report.GetCloneBytes() == 0 {
		t.Errorf("got the report %v", &report)
	}
	room.Store(0)
	eventually(t, "the clone is gone", func() bool { return len(h.cloneFiles("")) == 0 && h.direct.CloneBytes() == 0 })
	h.wantRelease(t, "v1.0.0")
}

func TestPacksOfManyFetchesAreCombined(t *testing.T) {
	t.Parallel()
	const releases = 50
	h := newHost(t)
	for i := range releases {
		version := fmt.Sprintf("v1.1.%d", i)
		h.release(version)
		mustFetch(t, h.direct, team+"/@v/"+version+".mod")
	}
	eventually(t, "the packs are combined", func() bool { return len(h.cloneFiles("objects/pack/*.pack")) < releases/2 })
	h.onFetch(func(w http.ResponseWriter, _ bool, _ func(http.ResponseWriter)) { w.WriteHeader(http.StatusBadGateway) })
	for i := 0; i < releases; i += 7 {
		h.wantRelease(t, fmt.Sprintf("v1.1.%d", i))
	}
}

func TestHostsWithOlderGitProtocolsAreSupported(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"version 0", "dumb"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				r.Header.Del("Git-Protocol")
				if protocol == "dumb" && r.URL.Query().Has("service") {
					r.URL.RawQuery = ""
				}
				next.ServeHTTP(w, r)
			})
			h.wantRelease(t, "v1.0.0")
			h.repo.Commit(filesOf("v1.1.0"))
			h.repo.Git("tag", "-m", "annotated", "v1.1.0")
			h.repo.Commit(filesOf("next"))
			h.wantRelease(t, "v1.1.0")
			if got := mustFetch(t, h.direct, team+"/@v/main.info"); !strings.Contains(got, "v1.1.1-0.") {
				t.Errorf("got %s", got)
			}
		})
	}
}
