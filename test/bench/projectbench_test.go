package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// newMirror returns a mirror that already contains the given files and has no proxy to fetch others
// from.
func newMirror(t *testing.T, files map[string]string) *mirror {
	t.Helper()
	m := &mirror{dir: t.TempDir()}
	for path, text := range files {
		file := m.file(path, http.StatusOK)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func TestMirrorReplaysSavedResponsesAfterItsUpstreamStops(t *testing.T) {
	t.Parallel()
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/none.mod") {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, r.URL.Path)
	}))
	t.Cleanup(upstream.Close)
	m := &mirror{dir: t.TempDir(), proxy: proxy{upstream.URL + ",direct"}}
	for range 2 {
		for path, want := range map[string]int{
			"/a.example/@v/v1.0.0.mod":               http.StatusOK,
			"/a.example/@v/none.mod":                 http.StatusNotFound,
			"/sumdb/sum.golang.org/latest":           http.StatusOK,
			"/sumdb/sum.golang.org/tile/8/0/001":     http.StatusOK,
			"/sumdb/sum.golang.org/tile/8/0/001.p/7": http.StatusOK,
		} {
			body, status, err := m.open(t.Context(), path)
			if err != nil {
				t.Fatal(err)
			}
			text, err := io.ReadAll(body)
			body.Close()
			if string(text) != path || status != want || err != nil {
				t.Errorf("%s: got %d, %q, %v; want %d and the path", path, status, text, err, want)
			}
		}
		upstream.Close()
	}
}

func TestSimulatedUpstreamCountsRequestsAndRecordsErrors(t *testing.T) {
	t.Parallel()
	u := newRemote(newMirror(t, map[string]string{"/a.example/@v/v1.0.0.mod": "12345", "/sumdb/db/latest": "tree"}), 0)
	defer u.Close()
	u.generatedDir = t.TempDir()
	if err := os.MkdirAll(filepath.Join(u.generatedDir, "bench.example"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(u.generatedDir, "bench.example/b.zip"), []byte("123"), 0o644); err != nil {
		t.Fatal(err)
	}
	addr := u.Listener.Addr().String()
	for _, path := range []string{"/a.example/@v/v1.0.0.mod", "/bench.example/b.zip", "/sumdb/db/latest", "/a.example/@v/v1.0.0.mod"} {
		if _, err := fetch(t.Context(), addr, path); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := u.settled(t.Context()); err != nil || got != (tally{requests: 3, repeated: 1, bytes: 13, sumdb: 1}) {
		t.Errorf("got %+v, %v; want 3 requests, 1 repeated, 13 bytes, 1 sumdb request", got, err)
	}
	u.reset()
	if _, err := fetch(t.Context(), addr, "/c.example/@latest"); err == nil {
		t.Error("path missing from a mirror without a proxy: got no error")
	}
	if got, err := u.settled(t.Context()); err == nil || got.requests != 1 {
		t.Errorf("got %+v, %v; want 1 request and the error", got, err)
	}
}

func TestPacedWriterSendsAtTheDefaultRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		p := &paced{ResponseWriter: httptest.NewRecorder(), start: start}
		for range 100 {
			if _, err := p.Write(make([]byte, remoteRate/50)); err != nil {
				t.Fatal(err)
			}
		}
		if got := time.Since(start).Round(time.Millisecond); got != 2*time.Second {
			t.Errorf("writing took %s, want 2s", got)
		}
	})
}

// The expected order is the order in which Go 1.26 downloads the files of this module graph.
func TestDownloadPlanFollowsThePrunedModuleGraph(t *testing.T) {
	t.Parallel()
	const old, pruning = "module m.example\ngo 1.16\n", "module m.example\ngo 1.17\n"
	m := newMirror(t, map[string]string{
		"/new.example/@v/v1.0.0.mod":    pruning + "require unread.example v1.0.0\n",
		"/old.example/@v/v1.0.0.mod":    old + "require below.example v1.0.0\n",
		"/below.example/@v/v1.0.0.mod":  pruning + "require (\n\tdeep.example v1.0.0\n\tnew.example v1.0.0\n)\n",
		"/deep.example/@v/v1.0.0.mod":   "module deep.example\n",
		"/unread.example/@v/v1.0.0.mod": pruning,
	})
	const main = "module m.example\ngo 1.26\nrequire (\n\told.example v1.0.0\n\tnew.example v1.0.0\n)\n"
	got, err := newDownloadPlan(t.Context(), m, []byte(main))
	want := downloadPlan{
		mods:  modFiles(".mod", "new", "old", "below", "deep", "unread"),
		infos: modFiles(".info", "new", "old"),
		zips:  modFiles(".zip", "new", "old"),
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, %v\nwant %q", got, err, want)
	}
	if _, err := newDownloadPlan(t.Context(), m, []byte("require none.example v1.0.0")); err == nil {
		t.Error("unknown requirement: got no error")
	}
	l := newPathLog(t)
	if err := got.run(t.Context(), newClientAt(l.Listener.Addr().String(), 300)); err != nil {
		t.Fatal(err)
	}
	if requested := l.requested(); !slices.Equal(requested[len(want.mods):], slices.Concat(want.infos, want.zips)) {
		t.Errorf("got %q, want the .info and the .zip files after all .mod files", requested)
	}
}

func modFiles(suffix string, names ...string) (paths []string) {
	for _, name := range names {
		paths = append(paths, "/"+name+".example/@v/v1.0.0"+suffix)
	}
	return paths
}

func TestResourceUsageIsSummedOverAllServerProcesses(t *testing.T) {
	t.Parallel()
	var f serverSet
	defer func() { f.stop() }()
	for range 3 {
		p, err := spawn(t.Context(), "sleep", "60")
		if err != nil {
			t.Fatal(err)
		}
		f = append(f, p)
		// Wait until the process sleeps, because its memory use grows while it loads its libraries.
		if err := p.await(t.Context(), func() bool {
			stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.pid()))
			return strings.Contains(string(stat), ") S ")
		}); err != nil {
			t.Fatal(err)
		}
	}
	runs := 0
	run := func() error { runs++; return nil }
	one, err := f[:1].metered(run)
	if err != nil {
		t.Fatal(err)
	}
	all, err := f.metered(run)
	if err != nil || runs != 2 || all.rss < 2*one.rss {
		t.Errorf("got %+v for three, %+v for one, %d runs, %v; want one run each and three times the memory", all, one, runs, err)
	}
}
