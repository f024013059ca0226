package document

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

type unreachableUpstream struct{}

func (unreachableUpstream) Offline() bool { return false }

func (unreachableUpstream) Fetch(context.Context, target.Target, upstream.Validators, cacheapi.Options) (*upstream.Response, error) {
	return nil, &cacheapi.Error{Reason: cacheapi.Broken, Text: "connection refused"}
}

type noPurges struct{ resolve.None }

func (noPurges) Wait(context.Context) error { return nil }

// newDocuments returns a Documents with an empty store.
func newDocuments(t *testing.T, up route.Source, archive route.Archive) *Documents {
	t.Helper()
	mem, log := storetest.NewDisk(t), slog.New(slog.DiscardHandler)
	running := jobs.New(1, refresh.New(), jobs.NewMetrics(nil), log)
	return New(Config{
		Store: mem, Files: &local.Files{Store: mem, Writes: local.NewWriteBehind(mem, log), Log: log}, Jobs: running,
		Routes: &route.Routes{Upstream: up, Archive: archive, Jobs: running, Log: log}, Purges: noPurges{}, Log: log,
		Pacer: &completion.Pacer{}, Listed: func(target.Target) {},
	})
}

func TestFailedFetchesOfUncachedListsLeaveNoBackoffEntries(t *testing.T) {
	t.Parallel()
	d := newDocuments(t, unreachableUpstream{}, nil)
	for i := range 100 {
		list, err := target.Parse(fmt.Sprintf("example.com/m%d/@v/list", i))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := d.Get(t.Context(), cacheapi.Request{Target: list}); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Fatalf("got %v, want upstream's failure", err)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if got := len(d.failures); got != 0 {
		t.Errorf("%d backoff entries for uncached lists, want 0", got)
	}
}

// hangingUpstream never responds.
type hangingUpstream struct{ unreachableUpstream }

func (hangingUpstream) Fetch(ctx context.Context, _ target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	<-ctx.Done()
	return nil, &cacheapi.Error{Reason: cacheapi.Slow, Text: "no answer"}
}

// busyArchive has a published version, but returns nothing for the first two reads.
type busyArchive struct {
	route.Archive

	reads atomic.Int32
}

func (b *busyArchive) ReadText(ctx context.Context, t target.Target, since time.Time, _ bool) ([]byte, error) {
	return b.Text(ctx, t, since), nil
}

func (*busyArchive) Files(context.Context, string, time.Time, bool) ([]string, error) {
	return nil, nil
}

func (b *busyArchive) Text(_ context.Context, t target.Target, _ time.Time) []byte {
	if b.reads.Add(1) <= 2 {
		return nil
	}
	if t.Kind == target.List {
		return []byte("v1.0.0\n")
	}
	return []byte(`{"Version":"v1.0.0","Origin":{"VCS":"` + verify.Published + `"}}`)
}

func TestPublishedModuleIsServedDespiteAHungUpstreamAndABusyArchive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDocuments(t, hangingUpstream{}, &busyArchive{})
		latest, err := target.ForModule("example.com/m", target.Latest)
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		obj, err := d.Get(t.Context(), cacheapi.Request{Target: latest})
		if err != nil {
			t.Fatal(err)
		}
		defer obj.Body.Close()
		if waited := time.Since(began); waited > 10*time.Second {
			t.Errorf("the response took %v", waited)
		}
		time.Sleep(refreshTimeout) // let the background fetch of the document time out, in virtual time
	})
}

// textArchive returns a fixed text for each kind of target, regardless of the module.
type textArchive struct {
	route.Archive

	texts map[target.Kind]string
}

func (a textArchive) ReadText(ctx context.Context, t target.Target, since time.Time, _ bool) ([]byte, error) {
	return a.Text(ctx, t, since), nil
}

func (textArchive) Files(context.Context, string, time.Time, bool) ([]string, error) { return nil, nil }

func (a textArchive) Text(_ context.Context, t target.Target, _ time.Time) []byte {
	if text, ok := a.texts[t.Kind]; ok {
		return []byte(text)
	}
	return nil
}

// emptyUpstream returns 404 for every request.
type emptyUpstream struct{ unreachableUpstream }

func (emptyUpstream) Fetch(context.Context, target.Target, upstream.Validators, cacheapi.Options) (*upstream.Response, error) {
	return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Text: "404"}
}

// The list must be served even though it is empty, because the go command does not request @latest
// if the list is not found.
func TestListIsFoundIfTheArchiveHasOnlyPseudoVersions(t *testing.T) {
	t.Parallel()
	list, err := target.ForModule("example.com/m", target.List)
	if err != nil {
		t.Fatal(err)
	}
	d := newDocuments(t, emptyUpstream{}, textArchive{texts: map[target.Kind]string{target.List: "", target.Latest: `{"Version":"v0.0.0-20260102030405-abcdefabcdef"}`}})
	obj, err := d.Get(t.Context(), cacheapi.Request{Target: list})
	if err != nil {
		t.Fatal(err)
	}
	obj.Body.Close()
	d = newDocuments(t, emptyUpstream{}, textArchive{texts: map[target.Kind]string{target.List: ""}}) // all versions have been purged
	if _, err := d.Get(t.Context(), cacheapi.Request{Target: list}); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("got %v, want NotFound", err)
	}
}

// recoveringUpstream fails until list is set.
type recoveringUpstream struct {
	unreachableUpstream

	list string
}

func (r *recoveringUpstream) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if r.list == "" {
		return r.unreachableUpstream.Fetch(ctx, t, v, o)
	}
	return &upstream.Response{Body: io.NopCloser(strings.NewReader(r.list)), Size: int64(len(r.list))}, nil
}

func TestVersionsImportedDuringAnOutageAreListedAfterUpstreamRecovers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		up := &recoveringUpstream{}
		d := newDocuments(t, up, nil)
		for _, version := range []string{"v1.0.0", "v1.1.0"} {
			m := module.Version{Path: "example.com/m", Version: version}
			zip, err := d.Store.(*store.Disk).Create(target.MustParse("example.com/m/@v/" + version + ".zip").String())
			if err == nil {
				_, err = zip.Commit(store.Proof{})
			}
			if err != nil {
				t.Fatal(err)
			}
			d.Name(t.Context(), m)
		}
		list := cacheapi.Request{Target: target.MustParse("example.com/m/@v/list")}
		if _, err := d.Get(t.Context(), list); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Errorf("got %v, want upstream's failure: the list is not known", err)
		}
		up.list = "v1.2.0\n"
		obj, err := d.Get(t.Context(), list)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := cacheapi.ReadAtMost(obj, nil, cacheapi.MaxText); string(got) != "v1.2.0\nv1.0.0\nv1.1.0\n" {
			t.Errorf("%q, %v", got, err)
		}
	})
}

// walkCounter counts the walks of a store.
type walkCounter struct {
	store.Store

	walks atomic.Int64
}

func (w *walkCounter) Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error {
	w.walks.Add(1)
	return w.Store.Walk(ctx, prefix, visit)
}

func TestImportDoesNotListAModulesFilesForEachVersion(t *testing.T) {
	t.Parallel()
	for _, up := range []route.Source{emptyUpstream{}, unreachableUpstream{}} {
		synctest.Test(t, func(t *testing.T) {
			const versions = 50
			d := newDocuments(t, up, nil)
			files := &walkCounter{Store: d.Files.Store}
			d.Files.Store = files
			for i := range versions {
				d.Name(t.Context(), module.Version{Path: "example.com/m", Version: fmt.Sprintf("v1.%d.0", i)})
			}
			listed := versionsOf(d.storedList(t.Context(), "example.com/m").Body)
			if walks := files.walks.Load(); walks > 3 || len(listed) != versions {
				t.Errorf("%T: %d walks, and %d of %d versions are listed", up, walks, len(listed), versions)
			}
		})
	}
}
