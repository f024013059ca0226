package edge

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// cache makes the nodes serve a file, and requests it.
func (s *site) cache(name, content string) {
	s.t.Helper()
	s.files.Store(name, content)
	s.want(name, content)
}

func TestIsolatedEdgeAssumesAbsenceOnlyForAPackageThatIsNotAKnownModule(t *testing.T) {
	t.Parallel()
	parent, err := upstreamtest.Module{Path: "a.b/c", Version: "v1.0.0", Files: map[string]string{"pkg/a.go": "", "listed/a.go": "", "stored/a.go": ""}}.File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	withSite(t, func(s *site) {
		s.cache(zipName, string(parent))
		s.cache("a.b/c/listed/@v/list", "v0.1.0\n")
		s.cache("a.b/c/stored/@v/v0.1.0.mod", "module")
		s.want("a.b/c/pkg/@v/list", "not_found")
		s.want("a.b/@v/list", "not_found")
		s.cut.Store(true)
		s.want("a.b/c/pkg/@v/v1.0.0.info", "not_found")
		s.want("a.b/@v/list", "not_cached")
		for _, name := range []string{"pkg/@v/v1.0.0.mod", "pkg/@v/v1.1.0.info", "listed/@v/v1.0.0.info", "stored/@v/v1.0.0.info", "other/@v/v1.0.0.info"} {
			s.want("a.b/c/"+name, "busy")
		}
		s.cut.Store(false)
		s.cache("a.b/c/pkg/@v/list", "v0.1.0\n") // it has become a module
	})
}

func TestIsolatedEdgeDoesNotGuessAVersionFromItsFiles(t *testing.T) {
	t.Parallel()
	const pseudo = "v0.0.0-20260101000000-0123456789ab"
	info := func(version string) string { return `{"Version":"` + version + `"}` }
	for list, latest := range map[string]string{"": "busy", "v1.0.0\n": info("v1.0.0"), "v1.0.0\nv1.1.0\n": "busy"} {
		withSite(t, func(s *site) {
			for _, version := range []string{"v1.0.0", pseudo} {
				s.cache("a.b/c/@v/"+version+".info", info(version))
				s.cache("a.b/c/@v/"+version+".mod", "module a.b/c\n")
				s.cache("a.b/c/@v/"+version+".zip", "zip")
			}
			if list != "" {
				s.cache("a.b/c/@v/list", list)
			}
			s.cut.Store(true)
			s.want("a.b/c/@v/list", cmp.Or(list, "busy"))
			s.want("a.b/c/@latest", latest)
			s.want("a.b/c/@v/v1.info", "busy")
			s.want("a.b/c/@v/main.info", "busy")
			s.want("a.b/c/@v/0123456789ab.info", info(pseudo))
		})
	}
}

func TestSavedListIsReplacedOnlyByAConfirmedResponseOfANode(t *testing.T) {
	t.Parallel()
	const list, saved = "a.b/c/@v/list", "v1.0.0\n"
	for _, tt := range []struct {
		response       any
		want, isolated string
	}{
		{"v1.1.0\n", "v1.1.0\n", "v1.1.0\n"},
		{&cacheapi.Error{Reason: cacheapi.NotFound}, "not_found", "busy"},
		{&cacheapi.Error{Reason: cacheapi.NotFound, Assumed: true}, saved, saved},
		{&cacheapi.Error{Reason: cacheapi.Broken}, saved, saved},
		{&cacheapi.Error{Reason: cacheapi.Denied}, "denied", saved},
		{&cacheapi.Object{Body: cacheapi.NewBytesBody(nil)}, saved, saved}, // directly from upstream
	} {
		withSite(t, func(s *site) {
			s.cache(list, saved)
			s.files.Store(list, tt.response)
			s.want(list, tt.want)
			s.cut.Store(true)
			s.want(list, tt.isolated)
		})
	}
}

func TestSavedAbsenceDoesNotHideAnUpstreamFailure(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(modName, "old")
		s.want("a.b/c/sub/@v/list", "not_found")
		s.files.Store("a.b/c/sub/@v/list", &cacheapi.Error{Reason: cacheapi.Broken, Source: "upstream"})
		s.want("a.b/c/sub/@v/list", "upstream_broken")
	})
}

func TestListThatBypassedTheNodesIsNotSaved(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.files.Store("a.b/c/@v/list", &cacheapi.Object{Size: -1, Body: cacheapi.NewBytesBody([]byte("v1.0.0\n"))})
		s.want("a.b/c/@v/list", "v1.0.0\n")
		s.cut.Store(true)
		s.want("a.b/c/@v/list", "busy")
	})
}

func TestSavedListSurvivesACachedOnlyMissAndIsReplayedAsStale(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		list := target.MustParse("a.b/c/@v/list")
		s.cache(list.String(), "v1.0.0\n")
		s.files.Store(list.String(), &cacheapi.Error{Reason: cacheapi.NotCached})
		_, _ = s.Get(s.t.Context(), cacheapi.Request{Target: list, Mode: cacheapi.OnlyIfCached})
		synctest.Wait()
		s.cut.Store(true)
		if obj, err := s.Get(s.t.Context(), cacheapi.Request{Target: list}); err != nil || !obj.Stale {
			s.t.Errorf("got %+v, %v", obj, err)
		}
	})
}

func TestEdgeStopsWaitingOnlyIfItIsIsolatedAndTheClientCanDoWithoutTheFile(t *testing.T) {
	t.Parallel()
	parent, err := upstreamtest.Module{Path: "a.b/c", Version: "v1.0.0", Files: map[string]string{"pkg/a.go": ""}}.File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	for _, links := range []struct{ nodes, upstream bool }{{}, {nodes: true}, {upstream: true}} {
		withSite(t, func(s *site) {
			s.cache(zipName, string(parent))
			for _, ext := range []string{".info", ".mod", ".zip"} {
				s.cache("a.b/c/@v/v0.0.0-20260101000000-0123456789ab"+ext, "{}")
			}
			s.cfg.CanFetch = func(string) bool { return links.upstream }
			s.cut.Store(!links.nodes)
			s.hanging.Store(true)
			for file, needed := range map[string]bool{
				"a.b/c/@v/list":              false,
				"a.b/c/@latest":              false,
				"a.b/c/@v/0123456789ab.info": false,
				"a.b/c/pkg/@v/v1.0.0.info":   false,
				"a.b/@v/v1.0.0.info":         false,
				"a.b/@v/v1.0.0.mod":          true,
				"a.b/c/@v/v1.1.0.info":       true,
				"a.b/c/@v/main.info":         true,
				"a.b/c/other/@v/list":        true,
			} {
				ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Second)
				_, err := s.getUnlessIsolated(ctx, cacheapi.Request{Target: target.MustParse(file)})
				if waited := !errors.Is(err, errDisconnected); waited != (needed || links.nodes || links.upstream) {
					s.t.Errorf("%s, links %+v: got %v", file, links, err)
				}
				cancel()
			}
		})
	}
}

func TestLatestIsDerivedOnlyWithoutNodesAndIsStale(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.cache("a.b/c/@v/list", "v1.0.0\n")
		s.cache("a.b/c/@v/v1.0.0.info", `{"Version":"v1.0.0"}`)
		s.cache(modName, "module a.b/c\n")
		s.files.Store("a.b/c/@latest", &cacheapi.Error{Reason: cacheapi.Broken})
		s.want("a.b/c/@latest", "upstream_broken")
		s.cut.Store(true)
		if obj, err := s.Get(s.t.Context(), cacheapi.Request{Target: target.MustParse("a.b/c/@latest")}); err != nil || !obj.Stale {
			s.t.Errorf("got %+v, %v", obj, err)
		}
	})
}

func TestAbsenceIsReplayedOnlyForAPathLookupAroundAStoredModule(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(modName, "old")
		for file, want := range map[string]string{
			"a.b/c/sub/@v/v1.0.0.info": "not_cached",
			"a.b/c/sub/@v/v1.0.0.mod":  "busy",
			"a.b/c/@v/v1.1.0.info":     "busy",
			"a.b/other/@v/list":        "busy",
		} {
			s.cut.Store(false)
			s.want(file, "not_found")
			s.cut.Store(true)
			s.want(file, want)
		}
	})
}
