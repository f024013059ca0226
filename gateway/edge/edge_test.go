package edge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

const zipName, modName = "a.b/c/@v/v1.0.0.zip", "a.b/c/@v/v1.0.0.mod"

// site is an edge and the nodes behind it.
type site struct {
	*Cache

	t          *testing.T
	dir, owner string
	purges     *purge.Set
	stop       func()
	files      sync.Map // name to content, object or error
	cut        atomic.Bool
	hanging    atomic.Bool // requests get no response
	unverified atomic.Bool
	unsent     atomic.Value
}

func withSite(t *testing.T, test func(*site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, dir: t.TempDir(), owner: "one", purges: purge.NewSet(), stop: func() {}}
		s.files.Store(zipName, "old")
		s.files.Store(modName, "old")
		s.restart()
		defer func() { s.stop() }()
		test(s)
	})
}

func (s *site) Unsent() []byte     { return s.unsent.Load().([]byte) }
func (s *site) Resend(data []byte) { s.unsent.Store(data) }

func (s *site) restart() {
	s.stop()
	s.Resend(nil)
	s.Cache = New(Config{
		Disk: store.DiskConfig{Dir: s.dir, Limit: store.Limit{Bytes: 4 << 20}}, Owner: s.owner, Get: s.fromNodes, Purges: s.purges, Downloads: s,
		Trusted: func() bool { return true }, Connected: func() bool { return !s.cut.Load() },
		IsPrivate: func(path string) bool { return path == "a.b/c" },
		CanFetch:  func(string) bool { return false }, Drop: func(func(string) bool) {}, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	s.stop = func() { synctest.Wait(); cancel(); running.Wait() }
	synctest.Wait()
}

func (s *site) fromNodes(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	content, ok := s.files.Load(req.Target.String())
	switch {
	case s.hanging.Load():
		<-ctx.Done()
		return nil, ctx.Err()
	case s.cut.Load():
		return nil, &cacheapi.Error{Reason: cacheapi.Busy}
	case !ok:
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
	}
	switch response := content.(type) {
	case error:
		return nil, response
	case *cacheapi.Object:
		return response, nil
	}
	obj := inMemory([]byte(content.(string)))
	if req.Confirm != nil && req.Confirm.SHA256 != obj.SHA256 {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	obj.Source, obj.H1, obj.Unverified = cacheapi.Disk, fmt.Sprintf("h1:%.3s", content), s.unverified.Load()
	return obj, nil
}

// want checks the start of an object, or the reason of the error.
func (s *site) want(name, want string) {
	s.t.Helper()
	obj, err := s.Get(s.t.Context(), cacheapi.Request{Target: target.MustParse(name)})
	got := []byte(cacheapi.ReasonOf(err).String())
	if err == nil {
		got, _ = buffer(obj)
	}
	if synctest.Wait(); !bytes.HasPrefix(got, []byte(want)) {
		s.t.Errorf("%s is %.20q, want %q", name, got, want)
	}
}

func TestVersionThatWasRepublishedWhileTheEdgeWasOffIsReplacedOnce(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(zipName, "old")
		s.stop()
		_, _ = s.purges.Merge(purge.Tombstone{Name: purge.Name{Name: "a.b/c/", Prefix: true}, Epoch: 2, Lifted: true, Made: time.Now()})
		s.files.Store(zipName, "new")
		s.restart()
		s.want(zipName, "new")
		s.cut.Store(true)
		s.restart()
		s.want(zipName, "new")
	})
}

func TestVersionIsDroppedOnlyIfTheNodesHaveOtherContent(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(zipName, "old")
		s.want(modName, "old")
		s.files.Clear()
		time.Sleep(recheckInterval)
		s.want(zipName, "old")
		s.files.Store(zipName, "new")
		s.files.Store(modName, "new")
		time.Sleep(recheckInterval)
		s.want(zipName, "old")
		s.want(modName, "new")
		s.want(zipName, "new")
	})
}

func TestFilesFromUpstreamOrAnotherClusterAreNotServedFromTheDisk(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(modName, "old")
		s.owner = "another"
		s.restart()
		s.unverified.Store(true)
		s.want(zipName, "old")
		s.cut.Store(true)
		s.want(zipName, "busy")
		s.want(modName, "busy")
	})
}

func TestNotFoundIsReplayedOnlyForPackagePathsOfStoredModules(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(modName, "old")
		s.want("a.b/c/@v/v1.1.0.info", "not_found")
		s.want("a.b/c/pkg/@v/list", "not_found")
		s.want("a.b/other/@v/list", "not_found")
		s.cut.Store(true)
		s.want("a.b/c/@v/v1.1.0.info", "busy")
		s.want("a.b/c/pkg/@v/list", "not_cached")
		s.want("a.b/other/@v/list", "busy")
	})
}

func TestIsolatedEdgeServesTheWholeVersionOfAZipWithoutWaitingForUpstream(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		const infoName, info = "a.b/c/@v/v1.0.0.info", `{"Version":"v1.0.0"}`
		s.files.Store(infoName, info)
		s.files.Store("a.b/c/@v/list", "v1.0.0\nv1.9.0")
		s.files.Store("a.b/c/@v/v1.9.0.mod", "latest")
		s.want(zipName, "old")
		time.Sleep(2 * completion.Delay)
		s.cut.Store(true)
		s.hanging.Store(true)
		s.want(modName, "old")
		s.want(infoName, info)
		s.want("a.b/c/@v/list", "v1.0.0\nv1.9.0")
		s.want("a.b/c/@v/v1.9.0.mod", "latest")
		s.want("a.b/c/@latest", "busy")
		s.want("a.b/@v/list", "busy")
	})
}

func TestCacheStaysWithinItsLimitAndKeepsWhatIsUsed(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		for i := range 30 {
			name := fmt.Sprintf("a.b/d/@v/v1.0.%d.zip", i)
			s.files.Store(name, strings.Repeat("x", 300<<10))
			s.want(name, "x")
			s.want(zipName, "old")
			time.Sleep(time.Minute)
		}
		s.cut.Store(true)
		s.want(zipName, "old")
		s.want("a.b/d/@v/v1.0.29.zip", "x")
		s.want("a.b/d/@v/v1.0.0.zip", "busy")
		if r := s.Report(); r.GetUsed() > r.GetLimit() || r.GetUsed() < r.GetLimit()/2 {
			s.t.Errorf("report: %v", r)
		}
	})
}

func TestUnsentDownloadsSurviveARestart(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.Resend([]byte("records"))
		if s.restart(); string(s.Unsent()) != "records" {
			s.t.Errorf("got %q", s.Unsent())
		}
	})
}

type agesFunc func() ([]policy.Age, error)

func (f agesFunc) Ages(context.Context, policy.AgeQuery) ([]policy.Age, error) { return f() }

func TestSavedAgeOfAPrivateZipAppliesOnlyToItsContent(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		q, age := policy.AgeQuery{Path: "a.b/c", Versions: []string{"v1.0.0"}, Download: true}, policy.Age{Since: time.Now(), Basis: policy.AgeFirstSeen, H1: "h1:old"}
		_, _ = s.Ages(agesFunc(func() ([]policy.Age, error) { return []policy.Age{age}, nil })).Ages(s.t.Context(), q)
		s.want(zipName, "old")
		s.cut.Store(true)
		s.restart()
		ages := s.Ages(agesFunc(func() ([]policy.Age, error) { return nil, errDisconnected }))
		if got, err := ages.Ages(s.t.Context(), q); err != nil || !got[0].Since.Equal(age.Since) {
			s.t.Errorf("the stored zip: %v, %v", got, err)
		}
		q.H1 = "h1:new"
		if got, err := ages.Ages(s.t.Context(), q); err == nil {
			s.t.Errorf("other content: %v", got)
		}
	})
}

type hungFile struct {
	store.File
	release chan struct{}
}

func (f hungFile) ReadAt([]byte, int64) (int, error) { <-f.release; return 0, io.EOF }

func TestHungReadIsAbandonedAndTheDiskBypassedUntilItReturns(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		f := hungFile{release: make(chan struct{})}
		if _, err := (&timedFile{s.Cache, f}).ReadAt(make([]byte, 1), 0); !errors.Is(err, cacheapi.ErrCorrupt) || s.Available() || s.Report().GetError() == "" {
			s.t.Errorf("err %v, report %v", err, s.Report())
		}
		close(f.release)
		if synctest.Wait(); !s.Available() {
			s.t.Error("the disk is still bypassed")
		}
	})
}

func TestFilesOfAnotherOwnerAreKeptButNotServedUntilANodeResponds(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(zipName, "old")
		s.cut.Store(true)
		s.owner = "another"
		s.restart()
		s.want(zipName, "busy")
		s.owner = "one"
		s.restart()
		s.want(zipName, "old")
	})
}

func TestDeletedDirectoryIsRecreated(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot delete open files")
	}
	withSite(t, func(s *site) {
		if err := os.RemoveAll(s.dir); err != nil {
			s.t.Fatal(err)
		}
		time.Sleep(3 * retryDelay)
		s.want(zipName, "old")
		s.cut.Store(true)
		s.restart()
		s.want(zipName, "old")
	})
}

func TestSavedLatestIsNotReplayedAfterItsVersionIsPurged(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.files.Store("a.b/c/@latest", `{"Version":"v1.1.0"}`)
		s.want("a.b/c/@latest", "{")
		names, _ := purge.Names(module.Version{Path: "a.b/c", Version: "v1.1.0"})
		for _, n := range names {
			_, _ = s.purges.Merge(purge.Tombstone{Name: n, Epoch: 1, Made: time.Now()})
		}
		s.cut.Store(true)
		s.want("a.b/c/@latest", "busy")
	})
}

func TestReleasedCacheKeepsItsIDButIsNotServedUntilANodeResponds(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(zipName, "old")
		id, released := s.ID(), s.Release()
		s.cut.Store(true)
		s.restart()
		s.want(zipName, "busy")
		s.cut.Store(false)
		time.Sleep(time.Second)
		s.cut.Store(true)
		if !released || s.Release() || id == 0 || s.ID() != id {
			s.t.Errorf("released %t, and %t without a node; IDs %d and %d", released, s.Release(), id, s.ID())
		}
		s.restart()
		s.want(zipName, "old")
	})
}

// Otherwise nodes would take the copy for the original, and confirm purges that the original has missed.
func TestCacheKeepsItsIDWhenRenamedButNotWhenCopied(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		s.want(zipName, "old")
		id, renamed, copied := s.ID(), filepath.Join(s.t.TempDir(), "renamed"), s.t.TempDir()
		s.stop()
		if err := errors.Join(os.CopyFS(copied, os.DirFS(s.dir)), os.Rename(s.dir, renamed)); err != nil {
			s.t.Fatal(err)
		}
		s.cut.Store(true)
		for _, dir := range []string{renamed, copied} {
			s.dir = dir
			s.restart()
			s.want(zipName, "old")
			if got, want := s.ID() == id, dir == renamed; got != want {
				s.t.Errorf("%s has the original's ID: %t, want %t", dir, got, want)
			}
		}
	})
}

func TestNewFilesDisplaceThoseThatWereOncePopular(t *testing.T) {
	t.Parallel()
	withSite(t, func(s *site) {
		download := func(name string, count int) {
			for i := range count {
				zip := fmt.Sprintf("a.b/%s/@v/v1.0.%d.zip", name, i)
				s.files.Store(zip, strings.Repeat(name, 64<<10))
				s.want(zip, name)
				time.Sleep(time.Second)
			}
		}
		for range 4 {
			download("old", 14)
		}
		download("new", 10)
		s.cut.Store(true)
		download("new", 10)
	})
}
