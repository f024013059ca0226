package readahead

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// shared is an address that many commands use.
var shared = Client{ID: 1}

func numbered(name string, i int) module.Version {
	return module.Version{Path: fmt.Sprintf("example.com/%s%04d", name, i), Version: "v1.0.0"}
}

// keepBusy calls request often enough that a run is not idle for d.
func keepBusy(d time.Duration, request func(i int)) {
	for i, start := 0, time.Now(); time.Since(start) < d; i++ {
		<-time.After(idleTimeout / 2)
		request(i)
	}
}

func (w *fixture) requestList(path string) {
	t, err := target.ForModule(path, target.List)
	if err != nil {
		w.t.Fatal(err)
	}
	w.reader.Ask(shared, t, false).Answer([]byte("v1.0.0\n"), 0, true)
	synctest.Wait()
}

func TestFilePrefetchingRecoversForAClientThatIsNeverIdle(t *testing.T) {
	t.Parallel()
	const requirements = 100
	mods := make(map[module.Version]string)
	for job := range 4 {
		text := "module m\ngo 1.22\n"
		for i := range requirements {
			text += "require " + numbered("x", job*requirements+i).Path + " v1.0.0\n"
		}
		mods[numbered("job", job)] = text
	}
	cancelJobs := func(w *fixture) {
		w.requestAll([]module.Version{numbered("job", 1), numbered("job", 2)}, target.Mod, 1)
	}
	change := func(f func(*run)) func(*fixture) {
		return func(w *fixture) {
			w.reader.mu.Lock()
			defer w.reader.mu.Unlock()
			f(w.reader.runs[shared.ID])
		}
	}
	install := change(func(c *run) { c.programs = []*program{{predicted: true}} })
	loadGraph := change(func(c *run) { c.graph.pastRoots = true })
	repeats := func(w *fixture, _ int) { w.request(shared, numbered("job", 0), target.Mod) }
	misses := func(w *fixture, i int) { w.request(shared, numbered("a", i), target.Zip) }
	builds := func(w *fixture, i int) { // their go.mod files are predicted correctly
		misses(w, i)
		w.request(shared, numbered("a", i), target.Mod)
	}
	for name, row := range map[string]struct {
		earlier func(*fixture)
		traffic func(*fixture, int)
		within  time.Duration
	}{
		"canceled jobs, then repeats": {cancelJobs, repeats, time.Minute},
		"canceled jobs, then misses":  {cancelJobs, misses, time.Minute},
		"canceled jobs, then builds":  {cancelJobs, builds, time.Minute},
		"go install, then repeats":    {install, repeats, time.Minute},
		"go install, then builds":     {install, builds, 5 * time.Minute},
		"a whole graph, then misses":  {loadGraph, misses, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, mods)
			w.request(shared, numbered("job", 0), target.Mod)
			row.earlier(w)
			keepBusy(row.within, func(i int) { row.traffic(w, i) })
			w.reader.fetches.Wait()
			before := w.prefetched(target.Mod)
			w.request(shared, numbered("job", 3), target.Mod)
			w.reader.fetches.Wait()
			if got := w.prefetched(target.Mod) - before; got != requirements {
				t.Errorf("%s: %d go.mod files were prefetched, want %d", name, got, requirements)
			}
		})
	}
}

func TestSlowCommandKeepsItsCorrectPredictions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		roots, old, mods := project(100)
		w := newFixture(t, mods)
		w.requestAll(slices.Concat(roots, old), target.Mod, 2)
		for _, kind := range []target.Kind{target.Info, target.Zip} {
			for _, m := range roots {
				<-time.After(time.Second)
				w.request(shared, m, kind)
			}
		}
		if got := w.prefetched(target.Zip); got != len(roots) {
			t.Errorf("%d zips were prefetched, want %d", got, len(roots))
		}
	})
}

func TestListPrefetchingRecoversForAClientThatIsNeverIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, nil)
		w.reader.cfg.MayRead = func(context.Context, Client, string) bool { return true }
		keepBusy(2*time.Minute, func(i int) { w.requestList(numbered("bot", i).Path) })
		for i := range 40 {
			mod, _ := target.ForVersion(numbered("m", i), target.Mod)
			w.reader.NoteMod(shared, mod, false, time.Now())
		}
		<-time.After(idleTimeout / 2)
		for i := range 10 {
			w.requestList(numbered("m", i).Path)
		}
		w.reader.fetches.Wait()
		if next := numbered("m", 10).Path + "/@v/list"; !w.has(next) {
			t.Errorf("%s was not prefetched", next)
		}
		keepBusy(5*time.Minute, func(i int) { w.requestList(numbered("later", i).Path) })
		if _, ok := w.reader.history.last(numbered("m", 0).Path); !ok {
			t.Error("the check is not in the history")
		}
	})
}
