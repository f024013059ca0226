package incomplete

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/local"
)

// fixture is a node whose source fails for down.example, and lacks the modules of gone.example.
// The modules of secret.example have neither a checksum record nor a private pattern.
type fixture struct {
	t    *testing.T
	dir  string
	disk *store.Disk

	mu       sync.Mutex
	requests []string
	used     map[string]time.Time
}

func newFixture(t *testing.T, names ...string) *fixture {
	t.Helper()
	f := &fixture{t: t, dir: t.TempDir(), used: map[string]time.Time{}}
	f.open()
	t.Cleanup(func() { _ = f.disk.Close() })
	for _, name := range names {
		f.put(name)
	}
	return f
}

func (f *fixture) open() {
	var err error
	if f.disk, err = store.OpenDisk(store.DiskConfig{Dir: f.dir}); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) put(name string) {
	if err := local.Put(f.disk, name, local.Small{Data: []byte("data")}); err != nil {
		f.t.Error(err)
	}
}

func (f *fixture) Holdings(completion.Item) completion.Holdings { return f }
func (*fixture) Archive(context.Context, string)                {}
func (*fixture) Coordinates(target.Target) bool                 { return true }
func (*fixture) IsPrivate(t target.Target) bool                 { return t.Path != "secret.example/m" }

func (*fixture) Saved(context.Context, target.Target) ([]byte, error) {
	return nil, completion.ErrNoSource
}

func (f *fixture) Has(_ context.Context, t target.Target) bool {
	_, err := f.disk.Stat(t.String())
	return err == nil
}

func (f *fixture) Fetch(_ context.Context, _ completion.Item, t target.Target) error {
	f.mu.Lock()
	f.requests = append(f.requests, t.String())
	f.mu.Unlock()
	switch host, _, _ := strings.Cut(t.Path, "/"); host {
	case "down.example":
		return &cacheapi.Error{Reason: cacheapi.Broken}
	case "gone.example":
		return &cacheapi.Error{Reason: cacheapi.NotFound}
	}
	f.put(t.String())
	return nil
}

// run runs a new Tracker for d, as after a restart, and returns its sorted requests. It calls started, if set, at the start.
func (f *fixture) run(d time.Duration, started func(*Tracker)) []string {
	f.requests = nil
	ctx, cancel := context.WithTimeout(f.t.Context(), d)
	defer cancel()
	k := New(Config{
		Node: f, Store: f.disk, Tables: f.disk.Tables(), Verifies: true, Source: func(string) string { return "" }, Log: slog.New(slog.DiscardHandler),
		Used: func(name string) (time.Time, float64) { return f.used[name], 0 },
	})
	var beside sync.WaitGroup
	if started != nil {
		beside.Go(func() {
			time.Sleep(time.Millisecond)
			started(k)
		})
	}
	k.Run(ctx)
	beside.Wait()
	return slices.Sorted(slices.Values(f.requests))
}

func (f *fixture) want(got []string, want ...string) {
	f.t.Helper()
	if !slices.Equal(got, want) {
		f.t.Errorf("fetched %q, want %q", got, want)
	}
}

func TestNewZipGetsItsMissingFilesWithinSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a.example/m/@v/v1.0.0.zip", "a.example/m/@v/v1.0.0.mod")
		f.want(f.run(2*completion.Delay, func(k *Tracker) {
			k.Add(target.MustParse("a.example/m/@v/v1.0.0.zip"))
			k.Add(target.MustParse("a.example/evicted/@v/v1.0.0.zip"))
		}), "a.example/m/@v/v1.0.0.info")
	})
}

func TestZipThatIsEvictedWhileItWaitsIsNotCompleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const zip = "a.example/m/@v/v1.0.0.zip"
		f := newFixture(t, zip)
		f.want(f.run(2*completion.Delay, func(k *Tracker) {
			k.Add(target.MustParse(zip))
			if err := f.disk.Remove(zip); err != nil {
				t.Error(err)
			}
		}))
	})
}

func TestEachFileOfAnExistingStoreIsRequestedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a.example/m/@v/v1.0.0.zip", "a.example/graph/@v/v1.0.0.mod", "gone.example/m/@v/v1.0.0.zip", "gone.example/m/@v/v1.0.0.mod")
		f.want(f.run(time.Hour, nil), "a.example/m/@v/v1.0.0.info", "a.example/m/@v/v1.0.0.mod", "gone.example/m/@v/v1.0.0.info")
		f.put("b.example/m/@v/v1.0.0.zip")
		f.put("secret.example/m/@v/v1.0.0.zip")
		f.want(f.run(time.Hour, nil), "b.example/m/@v/v1.0.0.info", "b.example/m/@v/v1.0.0.mod")
	})
}

func TestOldZipIsCompletedOnlyOnceItIsUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const zip = "a.example/m/@v/v1.0.0.zip"
		f := newFixture(t, zip, "b.example/m/@v/v1.0.0.zip")
		_ = f.disk.Close()
		time.Sleep(recentUse)
		f.open()
		f.want(f.run(time.Hour, nil))
		f.used[zip] = time.Now()
		f.want(f.run(time.Hour, func(k *Tracker) { k.Use(target.MustParse(zip)) }), "a.example/m/@v/v1.0.0.info", "a.example/m/@v/v1.0.0.mod")
	})
}

func TestRetriesBecomeRarerAcrossRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "down.example/m/@v/v1.0.0.zip")
		if first, later := len(f.run(4*time.Hour, nil)), len(f.run(12*time.Hour, nil)); first < 5 || later < 1 || later > 3 {
			t.Errorf("%d requests in 4 hours and %d in the next 12, want at least 5 and 1 to 3", first, later)
		}
	})
}

func FuzzDecodeRetry(f *testing.F) {
	f.Add(retry{2, time.Unix(5, 0), true}.encode())
	f.Fuzz(func(t *testing.T, value []byte) {
		if r := decodeRetry(value); decodeRetry(r.encode()) != r {
			t.Errorf("%+v is read back as %+v", r, decodeRetry(r.encode()))
		}
	})
}

func TestInterruptedAndFailedItemsStayCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const zip, failing = "a.example/m/@v/v1.0.0.zip", "down.example/m/@v/v1.0.0.zip"
		f := newFixture(t, zip, failing)
		f.run(time.Second, func(k *Tracker) {
			k.Add(target.MustParse(zip))
			k.Add(target.MustParse(failing))
		})
		var restarted, afterPass [2]int
		f.run(3*firstPass, func(k *Tracker) {
			restarted = [2]int{k.Backlog(), k.Postponed()}
			time.Sleep(2 * firstPass)
			afterPass = [2]int{k.Backlog(), k.Postponed()}
		})
		if restarted != [2]int{2, 0} || afterPass != [2]int{0, 1} {
			t.Errorf("the backlog and the postponed items are %d after the restart, and %d after its first pass", restarted, afterPass)
		}
	})
}
