package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
)

// fixture is a running Keeper with a real disk and a directory archive.
type fixture struct {
	t       *testing.T
	disk    *store.Disk
	archive *archivetest.Moody
	purges  *purge.Set
	mine    bool
	tables  table.DB
	keeper  *Keeper
	stop    func()
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	dir, err := archive.Open(archive.Config{URL: "file://" + t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	w := &fixture{t: t, archive: &archivetest.Moody{Store: dir}, purges: purge.NewSet(), mine: true}
	if w.disk, err = store.OpenDisk(store.DiskConfig{Dir: t.TempDir(), Purged: w.purges.Purged, Archive: "file:///archive"}); err != nil {
		t.Fatal(err)
	}
	w.start()
	synctest.Wait() // the first sweep would archive a test's files without the usual delay
	return w
}

// start starts a new Keeper, as after a process restart.
func (w *fixture) start() {
	ctx, cancel := context.WithCancel(context.Background())
	w.keeper = New(Config{Archive: w.archive, Disk: w.disk, Tables: cmp.Or(w.tables, w.disk.Tables()), Purges: w.purges, Mine: func(target.Target) bool { return w.mine }})
	w.keeper.Use(stubNode{}, func(string) Database { return Database{} })
	done := make(chan struct{})
	go func() { defer close(done); _ = w.keeper.Run(ctx) }()
	w.stop = func() { cancel(); <-done }
}

func (w *fixture) close() {
	w.stop()
	w.disk.Close()
}

// stubNode serves a .mod and an .info for any version.
type stubNode struct{}

func (stubNode) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	text := "module " + req.Target.Path + "\n\ngo 1.20\n"
	if req.Target.Kind == target.Info {
		text = fmt.Sprintf(`{"Version":%q}`, req.Target.Version)
	}
	return &cacheapi.Object{Size: int64(len(text)), Body: io.NopCloser(strings.NewReader(text))}, nil
}

func (w *fixture) storeFiles(names ...string) {
	w.t.Helper()
	for _, name := range names {
		p, err := w.keeper.Store(w.disk).Create(name)
		if err == nil {
			_, err = p.Write([]byte("bytes of " + name))
		}
		if err == nil {
			_, err = p.Commit(store.Proof{})
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

const lib = "example.com/lib/"

func (w *fixture) wantArchived(names ...string) {
	w.t.Helper()
	var got []string
	for file, err := range w.archive.List(w.t.Context(), "", "") {
		if err != nil {
			w.t.Fatal(err)
		}
		got = append(got, strings.TrimPrefix(file.Name, lib))
	}
	if !slices.Equal(got, names) {
		w.t.Errorf("the archive has %q, want %q", got, names)
	}
}

func (w *fixture) read(name string) string {
	w.t.Helper()
	data, err := archive.Read(w.t.Context(), w.archive.Store, lib+name, 1<<20)
	if err != nil {
		w.t.Error(err)
	}
	return string(data)
}

func (w *fixture) wantNoBacklog() {
	w.t.Helper()
	left, _, err := w.disk.Unarchived("", 1000)
	if s := w.keeper.State(); err != nil || len(left) > 0 || s != (State{}) {
		w.t.Errorf("%d objects are not archived (%v), and the state is %+v", len(left), err, s)
	}
}

func TestOnlyVersionsWithAZipGetTheirMissingFilesAndAListEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		w.storeFiles(lib+"@v/v1.0.0.zip", lib+"@v/v1.1.0.mod")
		if s := w.keeper.State(); s.Objects != 2 {
			t.Errorf("%d objects are pending, want 2", s.Objects)
		}
		time.Sleep(10 * time.Second)
		w.wantArchived("@latest", "@v/list", "@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip", "@v/v1.1.0.mod")
		if list := w.read("@v/list"); list != "v1.0.0\n" {
			t.Errorf("the list is %q: a version without a zip cannot be used", list)
		}
		w.wantNoBacklog()
	})
}

func TestFilesAreWrittenOnceDespiteFailuresAndRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		w.archive.Is(func(string, string) error { return errors.New("503 Slow Down") })
		var names []string
		for i := range 50 {
			names = append(names, fmt.Sprintf("%s@v/v1.%d.0.zip", lib, i))
		}
		w.storeFiles(names[:25]...)
		time.Sleep(3 * time.Hour)
		if s := w.keeper.State(); s.Objects != 25 || s.Oldest < 3*time.Hour || s.Trouble != "503 Slow Down" || s.Since < 2*time.Hour {
			t.Errorf("the state is %+v, want 25 objects pending for 3 hours", s)
		}
		w.storeFiles(names[25:]...)
		w.stop()
		w.start()
		time.Sleep(time.Minute)
		w.archive.Is(nil)
		time.Sleep(30 * time.Minute)
		w.wantNoBacklog()
		for _, name := range names {
			if n := w.archive.Created()[name]; n != 1 {
				t.Errorf("%s was written %d times, want once", name, n)
			}
		}
		if n := strings.Count(w.read("@v/list"), "\n"); n != 50 {
			t.Errorf("the list has %d versions, want 50", n)
		}
	})
}

func TestNodeThatIsNotResponsibleForAFileArchivesItAfterTheTakeoverDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		w.mine = false
		w.storeFiles(lib + "@v/v1.0.0.mod")
		time.Sleep(takeoverDelay - time.Minute)
		w.wantArchived()
		time.Sleep(2 * sweepInterval)
		w.wantArchived("@v/v1.0.0.mod")
		w.wantNoBacklog()
	})
}

func TestPurgedVersionIsDeletedAndNotArchivedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		w.storeFiles(lib+"@v/v1.0.0.zip", lib+"@v/v1.1.0.zip")
		time.Sleep(time.Minute)
		names, err := purge.Names(module.Version{Path: "example.com/lib", Version: "v1.1.0"})
		if err == nil {
			_, err = w.purges.Write(names, false, "a secret")
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		w.wantArchived("@latest", "@v/list", "@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip")
		if list, latest := w.read("@v/list"), w.read("@latest"); list != "v1.0.0\n" || latest != `{"Version":"v1.0.0"}` {
			t.Errorf("the list is %q and @latest %q, want v1.0.0 alone", list, latest)
		}
	})
}

func TestOptionalReadsFailFastWhileTheArchiveHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		wake := make(chan struct{})
		w.archive.Is(func(string, string) error { <-wake; return nil })
		zip, err := target.Parse(lib + "@v/v1.0.0.zip")
		if err != nil {
			t.Fatal(err)
		}
		for i, limit := range []time.Duration{quickTimeout, 0} { // once the health probe has failed, reads with required = false skip the archive
			start := time.Now()
			_, err := w.keeper.Open(t.Context(), zip, false)
			if took := time.Since(start); err == nil || errors.Is(err, fs.ErrNotExist) || took > limit {
				t.Errorf("read %d: got %v after %v, want a failure within %v", i, err, took, limit)
			}
			time.Sleep(probeInterval)
		}
		close(wake)
		time.Sleep(maxBackoff)
		if _, err := w.keeper.Open(t.Context(), zip, false); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after the archive recovered: got %v, want fs.ErrNotExist", err)
		}
	})
}

func TestVersionsReturnsMatchingVersionsOrTimesOutIfTheArchiveHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		w.storeFiles(lib+"@v/v1.0.0.zip", lib+"@v/v1.1.0.zip")
		time.Sleep(time.Minute)
		for text, want := range map[string]string{
			"example.com/lib": "[example.com/lib@v1.0.0 example.com/lib@v1.1.0]", "example.com/lib@v1.1.0": "[example.com/lib@v1.1.0]", "example.com/...": "[example.com/lib@v1.0.0 example.com/lib@v1.1.0]",
			"example.com/li": "[]", "example.com/lib@v1.2.0": "[]",
		} {
			n, err := modname.Parse(text)
			if err != nil {
				t.Fatal(err)
			}
			versions, gap := w.keeper.Versions(t.Context(), n)
			if got := fmt.Sprint(versions); got != want || gap != nil {
				t.Errorf("%s: got %s, want %s", text, got, want)
			}
		}
		wake := make(chan struct{})
		w.archive.Is(func(string, string) error { <-wake; return nil })
		start := time.Now()
		if got, gap := w.keeper.Versions(t.Context(), modname.Name{Path: "example.com/lib"}); got != nil || gap == nil || time.Since(start) != quickTimeout {
			t.Errorf("hung archive: got %q after %v", got, time.Since(start))
		}
		if _, gap := w.keeper.Published(t.Context(), lib, true); gap == nil {
			t.Error("Published reports no gap for a hung archive")
		}
		close(wake)
	})
}

func TestOutageAndRecoveryAreDetectedWithoutClientRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer func() { w.close() }()
		w.stop()
		w.archive.Is(func(string, string) error { return errors.New("access denied") })
		w.start()
		time.Sleep(2 * quickTimeout)
		if s := w.keeper.State(); s.Trouble != "access denied" {
			t.Errorf("at the start the state is %+v", s)
		}
		for _, failure := range []string{"", "refused", ""} {
			w.archive.Is(func(string, string) error {
				if failure == "" {
					return nil
				}
				return errors.New(failure)
			})
			time.Sleep(2 * maxBackoff)
			if s := w.keeper.State(); s.Trouble != failure || s.Since > 2*maxBackoff {
				t.Errorf("the state is %+v, want failure %q", s, failure)
			}
		}
	})
}

func TestStalledBodyFailsAfterTheStallTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer w.Close()
		go w.Write([]byte("begin")) //nolint:errcheck // the read below checks the result
		s := newStallReader(r, func() { r.Close() })
		defer s.Close()
		start := time.Now()
		got, err := io.ReadAll(s)
		if string(got) != "begin" || cacheapi.ReasonOf(err) != cacheapi.Slow || time.Since(start) != stallTimeout {
			t.Errorf("got %q, %v after %v, want the partial data and an error after %v", got, err, time.Since(start), stallTimeout)
		}
	})
}

// The checksum database client reads tiles concurrently. This test needs the race detector.
func TestConcurrentFailingTileWritesHaveNoDataRace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		defer w.close()
		w.archive.Is(func(string, string) error {
			time.Sleep(time.Second) // so that the writes overlap
			return errors.New("503 Slow Down")
		})
		r := &proofOps{ctx: t.Context(), keeper: w.keeper, db: Database{Name: "sum.example.com"}}
		var tiles sync.WaitGroup
		for i := range 8 {
			tiles.Go(func() {
				if r.save(fmt.Sprintf("/tile/8/0/%03d", i), nil) == nil {
					t.Errorf("tile %d: the write succeeded", i)
				}
			})
		}
		tiles.Wait()
	})
}

func (stubNode) Replace(_ context.Context, _ target.Target, obj *cacheapi.Object) error {
	return obj.Body.Close()
}
