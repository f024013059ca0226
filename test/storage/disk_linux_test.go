package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// largeModules is an upstream with modules whose zips are too large for a gateway's cache of small files.
type largeModules struct {
	fake  *upstreamtest.Server
	count int
}

const largeModuleSize = 1 << 20

func newLargeModules(t *testing.T, count int) *largeModules {
	t.Helper()
	v := &largeModules{fake: upstreamtest.New(t), count: count}
	for i := range count {
		v.fake.Add(upstreamtest.Module{Path: v.path(i), Version: "v1.0.0", Pad: largeModuleSize})
	}
	return v
}

func (*largeModules) path(i int) string { return fmt.Sprintf("example.com/m%02d", i) }

func (*largeModules) file(i int, kind string) string {
	return fmt.Sprintf("example.com/m%02d/@v/v1.0.0.%s", i, kind)
}

// read downloads all files of module i and checks their content.
func (v *largeModules) read(t *testing.T, p *harness.Process, i int) {
	t.Helper()
	for kind, want := range map[string][]byte{
		"info": v.fake.Info(v.path(i), "v1.0.0"), "mod": v.fake.Mod(v.path(i), "v1.0.0"), "zip": v.fake.Zip(v.path(i), "v1.0.0"),
	} {
		got, err := systest.Fetch(t, p.URL()+"/"+v.file(i, kind))
		if err != nil || got.Status != http.StatusOK || got.Body != string(want) {
			t.Errorf("%s: %d, %d bytes, %v, want %d bytes", v.file(i, kind), got.Status, len(got.Body), err, len(want))
		}
	}
}

func (v *largeModules) readAll(t *testing.T, p *harness.Process) {
	t.Helper()
	var clients sync.WaitGroup
	for c := range 3 {
		clients.Go(func() {
			for i := range v.count {
				v.read(t, p, (i+c)%v.count)
			}
		})
	}
	clients.Wait()
}

// smallDisk mounts a tmpfs of the given size on a temporary directory.
func smallDisk(t *testing.T, megabytes int) (dir string, resize func(megabytes int)) {
	t.Helper()
	dir = t.TempDir()
	set := systest.MountTmpfs(t, dir, int64(megabytes)<<20)
	return dir, func(n int) {
		if err := set(int64(n) << 20); err != nil {
			t.Fatal(err)
		}
	}
}

// The file system is smaller than --disk-limit. Downloads must succeed, and the node must report
// itself read-only until space is available.
func TestNodeKeepsServingWhileItsDiskIsFull(t *testing.T) {
	t.Parallel()
	v := newLargeModules(t, 24)
	dir, resize := smallDisk(t, 16)
	p := harness.Serve(t, "--data-dir", dir, "--disk-limit", "1TiB", "--sumdb", "off", "--upstream", v.fake.URL, "--zip-memory", "off")
	v.readAll(t, p)
	wantReadOnly(t, p, true)
	v.readAll(t, p)
	systest.Eventually(t, "nothing to be reserved", func() bool { return p.Metric("ringmod_disk_reserved_bytes") == 0 })
	if got := v.fake.Count(".zip"); got < v.count || got > 6*v.count {
		t.Errorf("%d zips were fetched", got)
	}
	resize(100)
	wantReadOnly(t, p, false)
	v.readAll(t, p)
	v.fake.Reset()
	v.readAll(t, p)
	if got := v.fake.Count(".zip"); got != 0 {
		t.Errorf("%d zips were fetched again after space became available", got)
	}
}

func wantReadOnly(t *testing.T, p *harness.Process, want bool) {
	t.Helper()
	value := 0.0
	if want {
		value = 1
	}
	// The node retests its disk only every 15 s, and the result then has to propagate.
	systest.Within(t, time.Minute, fmt.Sprint("read-only to be ", want), func() error {
		_, status, _ := harness.Run(t, nil, "status", "--addr", p.GRPC)
		shown := strings.Contains(status, ", read-only") && strings.Contains(status, "(disk-read-only)")
		if shown != want || p.Metric("ringmod_disk_read_only") != value {
			return errors.New(status)
		}
		return nil
	})
}

// The test downloads twice as much as --disk-limit, and repeatedly reads a tenth of the modules. At
// most 5% of those reads may miss the cache.
func TestEvictionEnforcesTheDiskLimitAndKeepsPopularModules(t *testing.T) {
	t.Parallel()
	const limit, hot = 20 << 20, 4
	v := newLargeModules(t, 40)
	dir := t.TempDir()
	p := harness.Serve(t, "--data-dir", dir, "--disk-limit", "20MiB", "--sumdb", "off", "--upstream", v.fake.URL, "--zip-memory", "off")
	done := make(chan struct{})
	var watch sync.WaitGroup
	watch.Go(func() {
		for {
			if got := diskUsage(dir); got > limit+largeModuleSize {
				t.Errorf("the data directory uses %d bytes, limit %d", got, limit)
			}
			select {
			case <-done:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	})
	reads, misses := 0, 0
	for i := range v.count {
		v.read(t, p, i)
		if i < hot || i%2 == 0 {
			continue
		}
		for j := range hot {
			before := v.fake.Count(v.file(j, "zip"))
			v.read(t, p, j)
			reads++
			misses += v.fake.Count(v.file(j, "zip")) - before
		}
	}
	close(done)
	watch.Wait()
	if misses*100 > reads*5 {
		t.Errorf("%d of %d reads of the popular modules were misses, want at most 5%%", misses, reads)
	}
	if got := p.Metric("ringmod_disk_evicted_bytes_total"); got < float64(v.count*largeModuleSize-limit) {
		t.Errorf("%v bytes were evicted", got)
	}
	if _, status, _ := harness.Run(t, nil, "status", "--addr", p.GRPC); strings.Contains(status, "read-only") {
		t.Errorf("a node at its limit is read-only:\n%s", status)
	}
}

// diskUsage returns the number of bytes allocated to the files below dir.
func diskUsage(dir string) (sum int64) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil //nolint:nilerr // files may be deleted during the walk
		}
		if info, err := e.Info(); err == nil {
			sum += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	return sum
}
