package completion

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/store"
)

// fixture is a disk and a source, which fails for modules of down.example and lacks those of gone.example.
type fixture struct {
	tb   testing.TB
	disk *store.Disk

	mu       sync.Mutex
	requests []string
}

func newFixture(tb testing.TB, names ...string) *fixture {
	tb.Helper()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: tb.TempDir()})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = disk.Close() })
	f := &fixture{tb: tb, disk: disk}
	work.Each(tb.Context(), 32, names, f.put)
	return f
}

func (f *fixture) put(name string) {
	if err := local.Put(f.disk, name, local.Small{Data: []byte("data")}); err != nil {
		f.tb.Error(err)
	}
}

func (f *fixture) fetch(_ context.Context, t target.Target) error {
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

func (f *fixture) completer() *Completer {
	mayFetch := func(zip target.Target, _ store.Proof) bool { return zip.Path != "secret.example/m" }
	return New(Config{Store: f.disk, Tables: f.disk.Tables(), MayFetch: mayFetch, Fetch: f.fetch, Log: slog.New(slog.DiscardHandler)})
}

// run runs a new Completer for d, as after a restart, and returns its requests.
func (f *fixture) run(d time.Duration, newZips ...string) []string {
	f.requests = nil
	ctx, cancel := context.WithTimeout(f.tb.Context(), d)
	defer cancel()
	c := f.completer()
	for _, name := range newZips {
		c.Add(target.MustParse(name))
	}
	c.Run(ctx)
	return f.requests
}

func zips(host string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%s/m%d/@v/v1.0.0.zip", host, i))
	}
	return names
}

func TestNewZipGetsItsMissingFilesWithinSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a.example/m/@v/v1.0.0.zip", "a.example/m/@v/v1.0.0.mod")
		got := f.run(2*queueDelay, "a.example/m/@v/v1.0.0.zip", "a.example/evicted/@v/v1.0.0.zip")
		if want := []string{"a.example/m/@v/v1.0.0.info"}; !slices.Equal(got, want) {
			t.Errorf("fetched %q, want %q", got, want)
		}
	})
}

func TestLatestVersionIsFetchedLaterIfItIsPrivate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for d, want := range map[time.Duration]int{time.Minute: 2, privateTagDelay - time.Minute: 2, privateTagDelay + 2*passInterval: 4} {
			f := newFixture(t)
			c := f.completer()
			c.AddLatest(module.Version{Path: "corp.example/m", Version: "v1.1.0"}, true)
			c.AddLatest(module.Version{Path: "a.example/m", Version: "v1.1.0"}, false)
			ctx, cancel := context.WithTimeout(t.Context(), d)
			c.Run(ctx)
			cancel()
			if len(f.requests) != want || f.requests[0] != "a.example/m/@v/v1.1.0.mod" {
				t.Errorf("after %v: fetched %q, want %d files, the public ones first", d, f.requests, want)
			}
		}
	})
}

func TestPendingLatestVersionsOutlastARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		c := f.completer()
		c.cfg.MayFetch = func(target.Target, store.Proof) bool { return true }
		for path, private := range map[string]bool{"corp.example/m": true, "secret.example/m": true, "down.example/m": false, "a.example/m": false} {
			c.AddLatest(module.Version{Path: path, Version: "v1.1.0"}, private)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*queueDelay)
		defer cancel()
		c.Run(ctx)
		got := slices.Compact(slices.Sorted(slices.Values(f.run(2 * privateTagDelay)))) // secret.example is no longer private
		if want := []string{"corp.example/m/@v/v1.1.0.info", "corp.example/m/@v/v1.1.0.mod", "down.example/m/@v/v1.1.0.mod"}; !slices.Equal(got, want) {
			t.Errorf("fetched %q, want %q", got, want)
		}
		if rows, _, err := f.disk.Tables().Scan(latestTable, "", pageRows); len(rows) != 1 || err != nil {
			t.Errorf("rows %q and error %v, want only the failing version", rows, err)
		}
	})
}

func FuzzDecodePending(f *testing.F) {
	f.Add(pending{retry{2, time.Unix(5, 0)}, time.Unix(9, 1), time.Time{}, true}.encode())
	f.Fuzz(func(t *testing.T, value []byte) {
		if p, ok := decodePending(value); ok {
			if again, ok := decodePending(p.encode()); !ok || again != p {
				t.Errorf("%+v is read back as %+v", p, again)
			}
		}
	})
}

func TestEachFileOfAnExistingStoreIsRequestedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a.example/m/@v/v1.0.0.zip", "a.example/graph/@v/v1.0.0.mod", "gone.example/m/@v/v1.0.0.zip", "gone.example/m/@v/v1.0.0.mod")
		want := []string{"a.example/m/@v/v1.0.0.mod", "a.example/m/@v/v1.0.0.info", "gone.example/m/@v/v1.0.0.info"}
		if got := f.run(time.Hour); !slices.Equal(got, want) {
			t.Errorf("fetched %q, want %q", got, want)
		}
		f.put("b.example/m/@v/v1.0.0.zip")
		f.put("secret.example/m/@v/v1.0.0.zip")
		if got, want := f.run(time.Hour), []string{"b.example/m/@v/v1.0.0.mod", "b.example/m/@v/v1.0.0.info"}; !slices.Equal(got, want) {
			t.Errorf("after a restart: fetched %q, want %q", got, want)
		}
	})
}

func TestFailingHostGetsFewRequestsAndDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, append(zips("down.example", 3*maxFailures), zips("up.example", 1)...)...)
		if got := f.run(2 * firstPass); len(got) != maxFailures {
			t.Errorf("the first pass made %d requests, want %d", len(got), maxFailures)
		}
		if got := f.run(time.Hour); !slices.Contains(got, "up.example/m0/@v/v1.0.0.info") {
			t.Errorf("the working host was not reached: %q", got)
		}
	})
}

func TestRetriesBecomeRarerAcrossRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, zips("down.example", 1)...)
		if first, later := len(f.run(4*time.Hour)), len(f.run(12*time.Hour)); first < 5 || later < 1 || later > 3 {
			t.Errorf("%d requests in 4 hours and %d in the next 12, want at least 5 and 1 to 3", first, later)
		}
	})
}

// BenchmarkRefresh measures the search for outdated provisional copies among the private tags of the last hour.
func BenchmarkRefresh(b *testing.B) {
	for _, n := range []int{500, 5000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			c := newFixture(b).completer()
			c.cfg.Orders = refresh.New()
			var rows []table.Change
			for _, name := range zips("corp.example", n) {
				rows = append(rows, table.Put(latestTable, name, pending{storeAt: time.Now()}.encode()))
			}
			if err := table.ApplyInBatches(c.cfg.Tables, rows); err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				if err := c.queueOutdated(b.Context(), time.Time{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkPass measures the first pass over a store in which every version is incomplete, including its pauses, and a later pass.
func BenchmarkPass(b *testing.B) {
	for _, n := range []int{2000, 20000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			c := newFixture(b, zips("a.example", n)...).completer()
			pass := func() {
				if err := c.findIncomplete(b.Context()); err != nil {
					b.Fatal(err)
				}
			}
			start := time.Now()
			pass()
			first := time.Since(start)
			for b.Loop() {
				pass()
			}
			b.ReportMetric(first.Seconds(), "s/first-pass")
		})
	}
}

// privateModules is a cluster in which v1.1.0 is the latest tag of each module, and has been downloaded.
type privateModules struct {
	Modules

	copies []module.Version
}

func (*privateModules) Keep(context.Context, target.Target, target.Target) (store.Document, bool, error) {
	return store.Document{Body: []byte("v1.0.0\nv1.1.0\n")}, true, nil
}

func (p *privateModules) KeepProvisional(_ context.Context, m module.Version, _ time.Time, _ bool) error {
	p.copies = append(p.copies, m)
	return nil
}

func (*privateModules) IsIndexed(context.Context, module.Version) bool { return true }
func (*privateModules) IsInRegion(context.Context, target.Target) bool { return false }
func (*privateModules) HasMovableTags(target.Target) bool              { return true }
func (*privateModules) Fetches(target.Target) bool                     { return true }
func (*privateModules) HasOlderNode() bool                             { return false }

func TestDownloadedVersionGetsNoProvisionalCopy(t *testing.T) {
	t.Parallel()
	for _, zip := range []string{"corp.example/m/@v/v1.0.0.zip", "corp.example/m/@v/v1.1.0.zip"} {
		c, modules := newFixture(t, zip).completer(), &privateModules{}
		fills := map[string]int{}
		c.cfg.Modules = modules
		c.cfg.Fetch = func(_ context.Context, file target.Target) error { // its write is still queued
			fills[file.Version]++
			return nil
		}
		c.complete(t.Context(), zip)
		if len(modules.copies) > 0 || fills["v1.1.0"] != 2 {
			t.Errorf("%s: provisional copies %v and fills %v, want none and 2 of v1.1.0", zip, modules.copies, fills)
		}
	}
}
