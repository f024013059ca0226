package hotzip

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

const zipSize = 64 << 10 // a multiple of every page size

// fixture is a Cache with room for ten zips, and its source.
type fixture struct {
	*Cache

	t *testing.T

	sourceMu sync.Mutex
	opens    int
	edit     func(*cacheapi.Object) // if set, changes what the source returns
}

func run(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t}
		var err error
		if f.Cache, err = New(Config{Limit: 10 * zipSize, MaxFiles: 100, Open: f.open, Logger: slog.New(slog.DiscardHandler)}); err != nil {
			t.Fatal(err)
		}
		defer f.checkFreed()
		defer f.Close()
		test(f)
	})
}

func (f *fixture) checkFreed() {
	if size, files := f.Used(); size != 0 || files != 0 {
		f.t.Errorf("%d bytes in %d files are still in use", size, files)
	}
}

func zipOf(n int) target.Target {
	t, _ := target.Parse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", n))
	return t
}

func content(t target.Target) []byte { return bytes.Repeat([]byte(t.String()), zipSize)[:zipSize] }

func (f *fixture) open(_ context.Context, t target.Target, _ cacheapi.Mode) (*cacheapi.Object, error) {
	f.sourceMu.Lock()
	defer f.sourceMu.Unlock()
	f.opens++
	obj := &cacheapi.Object{Size: zipSize, SHA256: sha256.Sum256(content(t)), Body: io.NopCloser(bytes.NewReader(content(t)))}
	if f.edit != nil {
		f.edit(obj)
	}
	return obj, nil
}

func (f *fixture) setEdit(edit func(*cacheapi.Object)) {
	f.sourceMu.Lock()
	defer f.sourceMu.Unlock()
	f.edit = edit
}

func (f *fixture) openCount() int {
	f.sourceMu.Lock()
	defer f.sourceMu.Unlock()
	return f.opens
}

// request requests zip n as a gateway does, and reports whether the last request was a hit.
func (f *fixture) request(n, times int) (hit bool) {
	f.t.Helper()
	for range times {
		obj := f.Get(zipOf(n))
		if hit = obj != nil; hit {
			f.checkBody(n, obj)
		} else {
			f.Missed(zipOf(n), zipSize)
		}
		synctest.Wait()
		if size, _ := f.Used(); size > f.cfg.Limit {
			f.t.Fatalf("%d bytes are in use", size)
		}
	}
	return hit
}

func (f *fixture) checkBody(n int, obj *cacheapi.Object) {
	f.t.Helper()
	defer obj.Body.Close()
	if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, content(zipOf(n))) || obj.SHA256 != sha256.Sum256(got) {
		f.t.Errorf("zip %d has wrong content: %v", n, err)
	}
}

func TestZipIsLoadedOnItsThirdRequestAndReleasedWhenUnused(t *testing.T) {
	t.Parallel()
	run(t, func(f *fixture) {
		if f.request(1, 2); f.openCount() != 0 {
			f.t.Error("loaded after two requests")
		}
		if f.request(1, 1) || !f.request(1, 20) || f.openCount() != 1 {
			f.t.Errorf("loaded %d times, want once, after the third request", f.openCount())
		}
		time.Sleep(6 * halfLife)
		f.checkFreed()
	})
}

func TestScansEvictNothing(t *testing.T) {
	t.Parallel()
	run(t, func(f *fixture) {
		for n := range 10 {
			f.request(n, 4)
		}
		for range 3 {
			for n := range maxTracked + 100 {
				f.Missed(zipOf(10+n), zipSize)
			}
			synctest.Wait()
		}
		for n := range 10 {
			if !f.request(n, 1) {
				f.t.Errorf("zip %d was evicted", n)
			}
		}
		if len(f.tracked) > maxTracked {
			f.t.Errorf("%d zips are tracked", len(f.tracked))
		}
	})
}

func TestTenTimesMoreHotZipsThanFitAreNotReloadedConstantly(t *testing.T) {
	t.Parallel()
	run(t, func(f *fixture) {
		r, hits := rand.New(rand.NewPCG(1, 2)), 0
		const requests = 5000
		for range requests {
			if f.request(r.IntN(100), 1) {
				hits++
			}
		}
		if f.openCount() > 30 || hits < requests/12 {
			f.t.Errorf("%d loads and %d hits in %d requests", f.openCount(), hits, requests)
		}
	})
}

func TestMorePopularZipReplacesTheLeastPopularThatIsNotBeingRead(t *testing.T) {
	t.Parallel()
	run(t, func(f *fixture) {
		for n := range 10 {
			f.request(n, 3+2*n)
		}
		reading := f.Get(zipOf(0))
		if !f.request(10, 12) || f.request(1, 1) || !f.request(0, 1) || !f.request(2, 1) {
			f.t.Error("zip 10 did not replace zip 1")
		}
		f.checkBody(0, reading)
	})
}

func TestDroppedZipStaysReadableAndCountsUntilItIsClosed(t *testing.T) {
	t.Parallel()
	run(t, func(f *fixture) {
		f.request(1, 3)
		reading := f.Get(zipOf(1))
		f.Drop(func(name string) bool { return name == zipOf(1).String() })
		if size, _ := f.Used(); f.request(1, 1) || size != zipSize {
			f.t.Errorf("the zip is still served, or %d bytes are in use", size)
		}
		f.checkBody(1, reading)
		f.checkFreed()
	})
}

// afterRead calls a function when its content has been read.
type afterRead struct {
	io.ReadCloser

	do func()
}

func (r afterRead) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err != nil {
		r.do()
	}
	return n, err
}

// writeToMemoryFiles tries to change a byte of every memory file, and returns how often it succeeded.
func writeToMemoryFiles() (written int) {
	descriptors, _ := filepath.Glob("/proc/self/fd/*") // the pattern is valid
	for _, name := range descriptors {
		if path, _ := os.Readlink(name); path != "/memfd:"+fileLabel+" (deleted)" {
			continue
		}
		if file, err := os.OpenFile(name, os.O_RDWR, 0); err == nil {
			if _, err := file.WriteAt([]byte{0}, 100); err == nil || file.Truncate(100) == nil {
				written++
			}
			file.Close()
		}
	}
	return written
}

//nolint:paralleltest // it writes to the memory files of the whole process
func TestOnlyAnIntactVerifiedAndUnpurgedCopyIsKept(t *testing.T) {
	damage := func(obj *cacheapi.Object) { obj.Body = afterRead{obj.Body, func() { writeToMemoryFiles() }} }
	run(t, func(f *fixture) {
		for name, edit := range map[string]func(*cacheapi.Object){
			"unverified":             func(obj *cacheapi.Object) { obj.Unverified = true },
			"other digest":           func(obj *cacheapi.Object) { obj.SHA256[0]++ },
			"short":                  func(obj *cacheapi.Object) { obj.Body = io.NopCloser(io.LimitReader(obj.Body, 100)) },
			"damaged before sealing": damage,
			"no digest":              func(obj *cacheapi.Object) { obj.SHA256 = [32]byte{} },
			"purged while loading": func(obj *cacheapi.Object) {
				obj.Body = afterRead{obj.Body, func() { f.Drop(func(string) bool { return true }) }}
			},
		} {
			before := f.openCount()
			f.setEdit(edit)
			if f.request(1, 3); f.openCount() != before+1 || f.Get(zipOf(1)) != nil {
				f.t.Errorf("%s: the zip was kept, or not loaded", name)
			}
			f.checkFreed()
		}
		f.setEdit(func(*cacheapi.Object) {})
		if f.request(1, 3); writeToMemoryFiles() != 0 || !f.request(1, 1) {
			f.t.Error("a zip in memory can be changed, or was not kept")
		}
	})
}

func TestZipInUseIsLookedUpEachMinuteAndEvictedIfItsSourceDiffers(t *testing.T) {
	t.Parallel()
	run(t, func(f *fixture) {
		f.request(1, 10)
		time.Sleep(recheckAfter)
		if !f.request(1, 10) || f.openCount() != 2 {
			f.t.Errorf("the source was opened %d times, want 2", f.openCount())
		}
		f.setEdit(func(obj *cacheapi.Object) { obj.SHA256[0]++ })
		time.Sleep(recheckAfter)
		if f.request(1, 2) {
			f.t.Error("the old content is still served")
		}
	})
}
