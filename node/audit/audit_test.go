package audit_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/audit"
)

// fakeEnv implements both audit.Disk and audit.Upstream. The fake upstream acts as a proxy, or as
// version control if vcs is set.
type fakeEnv struct {
	tables tabletest.DB

	t *testing.T

	mu       sync.Mutex
	cached   map[string]string // cached .info content by target
	stored   time.Time
	audited  map[string]time.Time
	findings map[string]store.Finding
	upstream map[string]string // upstream .info content by target; missing means 404
	fetchErr error             // returned by FetchListed
	vcs      bool
	tags     map[string]string // commits by ref
	vcsErr   error
	requests []string // proxy and repository requests
	notMine  bool     // Config.Mine returns false
	log      strings.Builder
}

func newFakeEnv(t *testing.T) *fakeEnv {
	t.Helper()
	return &fakeEnv{
		t: t, cached: map[string]string{}, stored: time.Now(), audited: map[string]time.Time{}, findings: map[string]store.Finding{},
		upstream: map[string]string{}, tags: map[string]string{},
	}
}

func (w *fakeEnv) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// Write appends p to the captured log.
func (w *fakeEnv) Write(p []byte) (int, error) { return w.log.Write(p) }

func name(version string) string { return "example.com/m/@v/" + version + ".info" }

func info(version, commit string) string {
	return fmt.Sprintf(`{"Version":%q,"Time":"2024-01-02T03:04:05Z","Origin":{"VCS":"git","URL":"https://example.com/m","Ref":"refs/tags/%[1]s","Hash":%q}}`, version, commit)
}

// addVersion adds a version to both the cache and upstream.
func (w *fakeEnv) addVersion(version, commit string) {
	text := info(version, commit)
	w.cached[name(version)], w.upstream[name(version)], w.tags["refs/tags/"+version] = text, text, commit
}

func (w *fakeEnv) auditor() *audit.Auditor {
	a := audit.New(audit.Config{
		Disk: w, Source: w, Mine: func(target.Target) bool { return !w.notMine },
		Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.NewTextHandler(w, nil)),
	})
	return a
}

// auditNow runs AuditNow and returns the final progress.
func (w *fakeEnv) auditNow(a *audit.Auditor, modules ...string) audit.Progress {
	w.t.Helper()
	time.Sleep(time.Second)
	var last audit.Progress
	if err := a.AuditNow(w.t.Context(), modules, func(p audit.Progress) error { last = p; return nil }); err != nil {
		w.t.Fatal(err)
	}
	return last
}

// wantFindings checks the findings, each formatted as "VERSION OLD>NEW" with an optional " closed".
func (w *fakeEnv) wantFindings(a *audit.Auditor, when string, want ...string) {
	w.t.Helper()
	var got []string
	for _, f := range a.List(w.t.Context(), nil) {
		text := fmt.Sprintf("%s %s>%s", strings.TrimSuffix(strings.TrimPrefix(f.Name, "example.com/m/@v/"), ".info"), f.Old, f.New)
		if !f.IsOpen() {
			text += " closed"
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("%s: found %q, want %q", when, got, want)
	}
}

func (w *fakeEnv) Open(_ context.Context, name string) (*store.Object, error) {
	text, ok := w.cached[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return &store.Object{Entry: store.Entry{Name: name}, File: file{strings.NewReader(text)}}, nil
}

type file struct{ *strings.Reader }

func (file) Close() error { return nil }

func (w *fakeEnv) Tables() table.DB { return &w.tables }

func (w *fakeEnv) CheckTimes(_ store.CheckKind, prefix, _ string, _ int) (page []store.Stale, next string, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(w.cached)) {
		at := w.stored
		if w.audited[name].After(at) {
			at = w.audited[name]
		}
		if strings.HasPrefix(name, prefix) {
			page = append(page, store.Stale{Entry: store.Entry{Name: name}, Checked: at})
		}
	}
	return page, "", nil
}

func (w *fakeEnv) Audited(at time.Time, names ...string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range names {
		w.audited[name] = at
	}
	return nil
}

func (w *fakeEnv) Finding(name string) (store.Finding, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f, ok := w.findings[name]
	if !ok {
		return f, fs.ErrNotExist
	}
	return f, nil
}

func (w *fakeEnv) Findings(from string, limit int) (all []store.Finding, next string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(w.findings)) {
		if name < from {
			continue
		}
		if len(all) == limit {
			return all, name, nil
		}
		all = append(all, w.findings[name])
	}
	return all, "", nil
}

func (w *fakeEnv) PutFinding(f store.Finding) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findings[f.Name] = f
	return nil
}

func (w *fakeEnv) DropFinding(name string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.findings, name)
	return nil
}

func (w *fakeEnv) ReadOnly() error { return nil }
func (w *fakeEnv) Offline() bool   { return false }

func (w *fakeEnv) FetchListed(_ context.Context, t target.Target, _ cacheapi.Options) (*upstream.Response, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.vcs {
		return nil, true, w.fetchErr
	}
	w.requests = append(w.requests, t.String())
	if w.fetchErr != nil {
		return nil, false, w.fetchErr
	}
	text, ok := w.upstream[t.String()]
	if !ok {
		return nil, false, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "proxy.test", Text: "not found"}
	}
	return &upstream.Response{Body: io.NopCloser(strings.NewReader(text)), Source: "proxy.test"}, false, nil
}

func (w *fakeEnv) Refs(_ context.Context, path, url string, _ cacheapi.Options) (map[string]string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requests = append(w.requests, path+" "+url)
	return maps.Clone(w.tags), w.vcsErr
}

var errUnreachable = &cacheapi.Error{Reason: cacheapi.Broken, Source: "proxy.test", Text: "connection refused"}

func TestMovedAndVanishedVersionsAreReportedUntilRestored(t *testing.T) {
	t.Parallel()
	for _, vcs := range []bool{false, true} {
		t.Run(fmt.Sprintf("vcs %v", vcs), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newFakeEnv(t)
				w.vcs = vcs
				w.addVersion("v1.0.0", "c1")
				w.addVersion("v1.1.0", "c2")
				w.addVersion("v1.2.0", "c3")
				a := w.auditor()
				if p := w.auditNow(a); p.Looked != 3 || p.Total != 3 || p.Troubled != 0 {
					t.Errorf("progress %+v, want 3 of 3", p)
				}
				w.wantFindings(a, "without a change")

				w.upstream[name("v1.0.0")], w.tags["refs/tags/v1.0.0"] = strings.ReplaceAll(w.cached[name("v1.0.0")], "c1", "c9"), "c9"
				delete(w.upstream, name("v1.1.0"))
				delete(w.tags, "refs/tags/v1.1.0")
				w.auditNow(a)
				w.wantFindings(a, "changed", "v1.0.0 c1>c9", "v1.1.0 c2>")
				time.Sleep(time.Hour)
				first := w.findings[name("v1.0.0")].First
				w.auditNow(a)
				if f := w.findings[name("v1.0.0")]; !f.First.Equal(first) || !f.Looked.After(first) {
					t.Errorf("first seen %v, last checked %v, want %v and later", f.First, f.Looked, first)
				}
				if got := strings.Count(w.log.String(), "version changed upstream"); got != 2 {
					t.Errorf("%d events, want 2:\n%s", got, w.log.String())
				}

				w.fetchErr, w.vcsErr = errUnreachable, errUnreachable
				if p := w.auditNow(a); p.Troubled != 3 || !strings.Contains(p.Trouble, "connection refused") {
					t.Errorf("with upstream down: %+v", p)
				}
				w.wantFindings(a, "with upstream down", "v1.0.0 c1>c9", "v1.1.0 c2>")
				w.fetchErr, w.vcsErr = nil, nil

				w.addVersion("v1.1.0", "c2")
				w.upstream[name("v1.0.0")], w.tags["refs/tags/v1.0.0"] = strings.ReplaceAll(w.cached[name("v1.0.0")], "c1", "c8"), "c8"
				w.auditNow(a)
				w.wantFindings(a, "restored, and moved again", "v1.0.0 c1>c8", "v1.1.0 c2> closed")
				if !strings.Contains(w.log.String(), "upstream version matches the cached copy again") {
					t.Errorf("no event:\n%s", w.log.String())
				}
				if got := strings.Count(w.log.String(), "version changed upstream"); got != 3 {
					t.Errorf("%d events, want 3", got)
				}
			})
		})
	}
}

func TestAuditOfAllVersionsInARepositoryTakesOneRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFakeEnv(t)
		w.vcs = true
		for i := range 60 {
			w.addVersion(fmt.Sprintf("v1.%d.0", i), "c")
		}
		w.cached["example.com/m/@v/v0.0.0-20240102030405-0123456789ab.info"] = `{"Origin":{"VCS":"git","URL":"https://example.com/m","Hash":"0123456789ab"}}`
		w.cached["example.com/m/@v/v1.0.0.mod"] = "module example.com/m\n"
		a := w.auditor()
		if p := w.auditNow(a); p.Looked != 61 || len(w.requests) != 1 {
			t.Errorf("%+v, requests %q, want 61 checks and one request", p, w.requests)
		}
		w.wantFindings(a, "without a change")
		w.vcsErr = &cacheapi.Error{Reason: cacheapi.NotFound, Source: "direct", Text: "repository not found"}
		w.auditNow(w.auditor())
		if got := len(w.findings); got != 60 {
			t.Errorf("%d findings after the repository was deleted, want 60", got)
		}
	})
}

func TestInconclusiveOrSkippedChecksCreateNoFindings(t *testing.T) {
	t.Parallel()
	for what, set := range map[string]func(*fakeEnv){
		"a proxy without Origin":            func(w *fakeEnv) { w.upstream[name("v1.0.0")] = `{"Version":"v1.0.0"}` },
		"cached without Origin":             func(w *fakeEnv) { w.cached[name("v1.0.0")] = `{"Version":"v1.0.0"}` },
		"cached without Origin, vcs":        func(w *fakeEnv) { w.cached[name("v1.0.0")], w.vcs = `{"Version":"v1.0.0"}`, true },
		"HTML":                              func(w *fakeEnv) { w.upstream[name("v1.0.0")] = `<html>` },
		"denied":                            func(w *fakeEnv) { w.fetchErr = &cacheapi.Error{Reason: cacheapi.Denied} },
		"upstream disabled":                 func(w *fakeEnv) { w.fetchErr = &cacheapi.Error{Reason: cacheapi.NotCached} },
		"another repository":                func(w *fakeEnv) { w.vcs, w.vcsErr = true, &cacheapi.Error{Reason: cacheapi.Broken} },
		"tag missing after a proxy failure": func(w *fakeEnv) { w.vcs, w.fetchErr, w.tags = true, errUnreachable, nil },
		"another node is responsible":       func(w *fakeEnv) { w.notMine = true; delete(w.upstream, name("v1.0.0")) },
		"another module was wanted":         func(w *fakeEnv) {},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newFakeEnv(t)
				w.addVersion("v1.0.0", "c1")
				set(w)
				a := w.auditor()
				if what == "another module was wanted" {
					delete(w.upstream, name("v1.0.0"))
					w.auditNow(a, "example.com/other", "example.com/m/...x", "example.com/m2/...")
				} else {
					w.auditNow(a)
				}
				w.wantFindings(a, what)
			})
		})
	}
}

// Open findings are rechecked daily. During an outage, each round stops after a few failures, and
// the next one tries other versions.
func TestBackgroundAuditChecksEachVersionOncePerPeriod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFakeEnv(t)
		for i := range 20 {
			w.addVersion(fmt.Sprintf("v1.%d.0", i), "c")
		}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = w.auditor().Run(ctx) })
		count := func() (n int) {
			w.change(func() { n, w.requests = len(w.requests), nil })
			return n
		}
		time.Sleep(13 * 24 * time.Hour)
		if n := count(); n != 0 {
			t.Errorf("%d requests for recently cached versions", n)
		}
		time.Sleep(24*time.Hour + 2*time.Hour)
		if n := count(); n != 20 {
			t.Errorf("%d requests within a period, want 20", n)
		}
		w.change(func() { delete(w.upstream, name("v1.3.0")) })
		time.Sleep(14 * 24 * time.Hour)
		if n := count(); n < 20 || n > 22 {
			t.Errorf("%d requests within a period, want 20", n)
		}
		time.Sleep(3 * 24 * time.Hour)
		if n := count(); n < 2 || n > 4 {
			t.Errorf("%d requests in three days for an open finding, want 3", n)
		}
		w.change(func() { w.fetchErr = errUnreachable; w.stored = time.Time{}; clear(w.audited) })
		time.Sleep(time.Hour)
		if n := count(); n > 6 {
			t.Errorf("%d requests in an hour while upstream is down", n)
		}
		time.Sleep(6 * time.Hour)
		if n := count(); n < 10 {
			t.Errorf("%d requests in six hours, want later rounds to try other versions", n)
		}
		w.change(func() { w.fetchErr = nil; delete(w.cached, name("v1.3.0")) })
		time.Sleep(40 * 24 * time.Hour)
		w.change(func() {
			if len(w.findings) != 0 {
				t.Errorf("a finding remains for a version that is no longer cached: %v", w.findings)
			}
		})
		stop()
		running.Wait()
	})
}

func TestAuditNowRejectsConcurrentCallsAndStopsIfItsCallbackFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFakeEnv(t)
		for i := range 1000 {
			w.addVersion(fmt.Sprintf("v1.%d.0", i), "c")
		}
		a := w.auditor()
		time.Sleep(time.Second)
		errStop := errors.New("left")
		err := a.AuditNow(t.Context(), nil, func(p audit.Progress) error {
			if err := a.AuditNow(t.Context(), nil, func(audit.Progress) error { return nil }); !errors.Is(err, audit.ErrBusy) {
				t.Errorf("concurrent AuditNow: got %v, want ErrBusy", err)
			}
			if p.Looked > 10 {
				return errStop
			}
			return nil
		})
		if !errors.Is(err, errStop) || len(w.requests) > 30 {
			t.Errorf("%v after %d requests, want an early stop", err, len(w.requests))
		}
	})
}

func TestChangeBeyondTheLimitOnFindingsFailsItsCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFakeEnv(t)
		for i := range 9_999 {
			other := fmt.Sprintf("example.com/other/@v/v1.0.%d.info", i)
			w.findings[other] = store.Finding{Name: other}
		}
		w.addVersion("v1.0.0", "a")
		w.addVersion("v1.1.0", "b")
		clear(w.upstream)
		if p := w.auditNow(w.auditor(), "example.com/m"); p.Looked != 2 || p.Troubled != 1 {
			t.Errorf("got %+v, want one finding and one failure", p)
		}
	})
}
