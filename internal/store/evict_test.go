package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func openLimited(t testing.TB, dir string, limit int64) *Disk {
	t.Helper()
	d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent, Limit: Limit{Bytes: limit}, Class: func(name string) Class {
		if strings.HasPrefix(name, "corp.example/") {
			return Private
		}
		return Public
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

// commitVersion commits a version's .info, .mod and .zip files. The zip has the given size.
func commitVersion(t testing.TB, d *Disk, version string, size int) {
	t.Helper()
	for kind, n := range map[string]int{".info": 60, ".mod": 200, ".zip": size} {
		if err := commit(t, d, version+kind, strings.Repeat("x", n)); err != nil {
			t.Fatal(err)
		}
	}
}

// countObjects returns how many of a version's three files Stat finds.
func countObjects(t testing.TB, d *Disk, version string) int {
	t.Helper()
	n := 0
	for _, kind := range []string{".info", ".mod", ".zip"} {
		if _, err := d.Stat(version + kind); err == nil {
			n++
		}
	}
	return n
}

// waitForEviction waits until nothing more needs to be evicted.
func waitForEviction(t testing.TB, d *Disk) {
	t.Helper()
	eventually(t, "eviction has finished", func() bool { return d.budget.excess() == 0 })
}

// diskUsage returns the space allocated to the files under dir.
func diskUsage(t testing.TB, dir string) (sum int64) {
	t.Helper()
	sizes := map[string]int64{}
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasPrefix(e.Name(), "gone-") { // on Windows, Disk.discard gives a file this prefix before deleting it
			return nil //nolint:nilerr // files may be deleted during the walk
		}
		if info, err := e.Info(); err == nil {
			sizes[path] = allocated(info)
		}
		return nil
	})
	// A walk is not atomic: it can see both an evicted file and the file that took its space.
	// The files that still exist afterwards were all on the disk at the same time.
	for path, size := range sizes {
		if info, err := os.Lstat(path); err == nil {
			sum += min(size, allocated(info))
		}
	}
	return sum
}

// The test measures the directory's size while several writers run. Only some writes call Reserve.
func TestConcurrentWritesExceedTheDiskLimitByAtMostOneObject(t *testing.T) {
	t.Parallel()
	const limit, largest = 6 << 20, 700_000
	dir := t.TempDir()
	d := openLimited(t, dir, limit)
	var fills, watch sync.WaitGroup
	done := make(chan struct{})
	watch.Go(func() {
		for {
			if got := diskUsage(t, dir); got > limit+largest {
				t.Errorf("%d bytes on the disk, limit %d", got, limit)
			}
			select {
			case <-done:
				return
			case <-time.After(time.Millisecond):
			}
		}
	})
	for g := range 4 {
		fills.Go(func() {
			for i := range 25 {
				fillRandom(t, d, fmt.Sprintf("example.com/m%d/@v/v1.0.%d.zip", g, i), largest)
			}
		})
	}
	fills.Wait()
	close(done)
	watch.Wait()
	waitForEviction(t, d)
	u := d.Usage()
	if u.Reserved != 0 || float64(u.Taken) > limit*highWatermark || u.Limit != limit || u.ReadOnly {
		t.Errorf("at the end %+v, want nothing reserved and at most 90 %% taken", u)
	}
	if u.Evicted[Public].Objects == 0 || u.Taken < limit/3 {
		t.Errorf("%+v evicted, %d bytes are left", u.Evicted, u.Taken)
	}
}

// fillRandom writes an object in pieces and commits or aborts it.
func fillRandom(t *testing.T, d *Disk, name string, largest int) {
	t.Helper()
	p, err := d.Create(name)
	if err != nil {
		t.Error(err)
		return
	}
	defer p.Abort()
	size := rand.IntN(largest)
	if size%2 == 0 {
		if err := p.Reserve(int64(size)); err != nil {
			t.Errorf("Reserve: %v", err)
			return
		}
	}
	for _, piece := range []int{size / 2, size - size/2} {
		if _, err := p.Write(make([]byte, piece)); err != nil {
			t.Errorf("Write: %v", err)
			return
		}
	}
	if size%7 == 0 {
		return
	}
	if _, err := p.Commit(Proof{}); err != nil {
		t.Errorf("Commit: %v", err)
	}
}

// The test writes twice the disk's capacity while regularly reading a tenth of the versions.
func TestFrequentlyReadVersionsSurviveEviction(t *testing.T) {
	t.Parallel()
	const versions, hot, size = 200, 20, 40_000
	d := openLimited(t, t.TempDir(), versions/2*(size+3*overhead))
	name := func(i int) string { return fmt.Sprintf("example.com/m%d/@v/v1.0.0", i) }
	reads, hits := 0, 0
	for i := range versions {
		commitVersion(t, d, name(i), size)
		if i < hot || i%10 != 0 {
			continue
		}
		for j := range hot {
			reads++
			if got, err := read(t, d, name(j)+".zip"); err == nil && len(got) == size {
				hits++
			}
		}
	}
	waitForEviction(t, d)
	if hits*100 < reads*95 {
		t.Errorf("%d of %d reads of the hot tenth were hits, want 95 %%", hits, reads)
	}
	left := 0
	for i := range versions {
		switch n := countObjects(t, d, name(i)); n {
		case 0:
		case 3:
			left++
		default:
			t.Errorf("%d objects of %s are left, want all or none", n, name(i))
		}
	}
	if left > versions/2 || left < versions/3 {
		t.Errorf("%d of %d versions are left in a disk for half of them", left, versions)
	}
}

func TestVersionWithoutAZipOutlastsZipsThatAreUsedALittleMore(t *testing.T) {
	t.Parallel()
	const latest, size = "example.com/tool/@v/v1.1.0", 200_000
	d := openLimited(t, t.TempDir(), 10*size)
	for _, kind := range []string{".info", ".mod"} {
		if err := commit(t, d, latest+kind, "x"); err != nil {
			t.Fatal(err)
		}
		d.Use(latest + kind)
	}
	name := func(i int) string { return fmt.Sprintf("example.com/m%d/@v/v1.0.0", i) }
	for i := range 20 {
		for range 5 {
			d.Use(name(i) + ".zip")
		}
		commitVersion(t, d, name(i), size)
	}
	waitForEviction(t, d)
	if small, oldest := countObjects(t, d, latest), countObjects(t, d, name(0)); small != 2 || oldest != 0 {
		t.Errorf("%d files without a zip and %d of the oldest other version are left, want 2 and 0", small, oldest)
	}
}

func TestEvictionRemovesPublicBeforePrivateVersionsAndKeepsSumdbTiles(t *testing.T) {
	t.Parallel()
	const size = 100_000
	d := openLimited(t, t.TempDir(), 3<<20)
	mustCommit(t, d, "sumdb/sum.golang.org/tile/8/0/001", "x")
	for i := range 5 {
		commitVersion(t, d, fmt.Sprintf("corp.example/m%d/@v/v1.0.0", i), size)
	}
	o, err := d.Open(t.Context(), "corp.example/m0/@v/v1.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer o.File.Close()
	for i := range 60 {
		v := fmt.Sprintf("example.com/m%d/@v/v1.0.0", i)
		commitVersion(t, d, v, size)
		if _, err := read(t, d, v+".zip"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Error(err)
		}
	}
	waitForEviction(t, d)
	for i := range 5 {
		if n := countObjects(t, d, fmt.Sprintf("corp.example/m%d/@v/v1.0.0", i)); n != 3 {
			t.Errorf("only %d objects of a private version are left, although public versions could be evicted", n)
		}
	}
	for i := range 60 { // force the eviction of private versions
		commitVersion(t, d, fmt.Sprintf("corp.example/more%d/@v/v1.0.0", i), size)
	}
	waitForEviction(t, d)
	if n := countObjects(t, d, "corp.example/m1/@v/v1.0.0"); n != 0 {
		t.Errorf("%d objects of the coldest private version are left", n)
	}
	want(t, d, "sumdb/sum.golang.org/tile/8/0/001", "x")
	if b, err := io.ReadAll(o.File); len(b) != size || err != nil {
		t.Errorf("an open file yields %d bytes, %v, want %d", len(b), err, size)
	}
	u := d.Usage()
	if u.Evicted[Public].Objects == 0 || u.Evicted[Private].Objects == 0 || u.Evicted[Lasting].Objects != 0 {
		t.Errorf("evicted %+v", u.Evicted)
	}
}

func TestUsageReportsIdleTimeOfTheLastEvictedVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := openLimited(t, t.TempDir(), 3<<20)
		fill := func(module string, versions int) {
			for i := range versions {
				commitVersion(t, d, fmt.Sprintf("example.com/%s/@v/v1.%d.0", module, i), 100_000)
			}
			time.Sleep(time.Minute)
		}
		fill("old", 20)
		if u := d.Usage(); u.EvictedLately() || u.Configured != 3<<20 {
			t.Errorf("before any eviction: %+v", u)
		}
		time.Sleep(4 * time.Hour)
		fill("new", 15)
		if u := d.Usage(); !u.EvictedLately() || u.Unused.Round(time.Hour) != 4*time.Hour {
			t.Errorf("last eviction at %v, unused for %v, want 4 h", u.LastEvicted, u.Unused)
		}
		fill("newer", 40)
		if u := d.Usage(); !u.EvictedLately() || u.Unused > time.Hour {
			t.Errorf("last eviction at %v, unused for %v, want minutes", u.LastEvicted, u.Unused)
		}
		time.Sleep(time.Hour)
		if d.Usage().EvictedLately() {
			t.Error("EvictedLately is true an hour after the last eviction")
		}
		d.Close()
	})
}

// The test reads half of the versions and restarts with a smaller limit. Eviction must remove only
// versions that were not read.
func TestUseCountsSurviveARestart(t *testing.T) {
	t.Parallel()
	const size, versions = 100_000, 20
	dir := t.TempDir()
	d := openLimited(t, dir, 1<<30)
	name := func(i int) string { return fmt.Sprintf("example.com/m/@v/v1.%d.0", i) }
	for i := range versions {
		commitVersion(t, d, name(i), size)
	}
	for i := range versions / 2 { // the older half
		for range 2 {
			want(t, d, name(i)+".zip", strings.Repeat("x", size))
		}
	}
	before, _ := d.uses.get(versionOf(name(0) + ".zip"))
	d.Close()

	d = openLimited(t, dir, versions*60/100*(size+3*overhead)+(1<<18))
	waitForEviction(t, d)
	evicted := 0
	for i := range versions {
		n := countObjects(t, d, name(i))
		if n == 0 {
			evicted++
		}
		if i < versions/2 && n != 3 {
			t.Errorf("only %d objects of version %d are left, although it was used", n, i)
		}
	}
	if evicted < versions/4 {
		t.Errorf("%d of %d versions are gone", evicted, versions)
	}
	all, _, err := d.coldest(t.Context(), 1<<40)
	if err != nil || len(all) != versions-evicted {
		t.Fatalf("%d versions, %v, want %d", len(all), err, versions-evicted)
	}
	for _, v := range all[len(all)-versions/2:] {
		if v.score < before.score-0.5 {
			t.Errorf("%s has score %v, want about %v", v.name, v.score, before.score)
		}
	}
}

func TestVersionWithAPendingWriteIsNotEvicted(t *testing.T) {
	t.Parallel()
	const size = 300_000
	d := openLimited(t, t.TempDir(), 1<<20)
	if err := commit(t, d, "example.com/a/@v/v1.0.0.mod", "x"); err != nil {
		t.Fatal(err)
	}
	p, err := d.Create("example.com/a/@v/v1.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Abort()
	for i := range 6 {
		mustCommit(t, d, fmt.Sprintf("example.com/b/@v/v1.0.%d.zip", i), strings.Repeat("x", size))
	}
	waitForEviction(t, d)
	want(t, d, "example.com/a/@v/v1.0.0.mod", "x")
}

func TestObjectLargerThanTheLimitIsRefusedWithoutEviction(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 1<<20)
	commitVersion(t, d, "example.com/a/@v/v1.0.0", 1000)
	p, err := d.Create("example.com/b/@v/v1.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Reserve(2 << 20); !errors.Is(err, ErrFull) {
		t.Errorf("Reserve: %v, want %v", err, ErrFull)
	}
	if _, err := p.Write([]byte("x")); !errors.Is(err, ErrFull) {
		t.Errorf("Write: %v, want %v", err, ErrFull)
	}
	if _, err := p.Commit(Proof{}); !errors.Is(err, ErrFull) {
		t.Errorf("Commit: %v, want %v", err, ErrFull)
	}
	if n := countObjects(t, d, "example.com/a/@v/v1.0.0"); n != 3 || d.ReadOnly() != nil || d.Usage().Reserved != 0 {
		t.Errorf("%d objects are left, %v, %+v", n, d.ReadOnly(), d.Usage())
	}
}

func TestVersionOfStripsOnlyModuleFileExtensions(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"a.b/c/@v/v1.0.0.zip":     "a.b/c/@v/v1.0.0.",
		"a.b/c/@v/v1.0.0-rc.mod":  "a.b/c/@v/v1.0.0-rc.",
		"a.b/c/@v/v1.0.0.info":    "a.b/c/@v/v1.0.0.",
		"a.b/c/@v/v1.0.0.txt":     "a.b/c/@v/v1.0.0.txt",
		"a.b/c.zip":               "a.b/c.zip",
		"sumdb/x/lookup/a@v1.zip": "sumdb/x/lookup/a@v1.zip",
	} {
		if got := versionOf(name); got != want {
			t.Errorf("versionOf(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestUseScoreGivesHalfTheWeightToAUseOneHalfLifeEarlier(t *testing.T) {
	t.Parallel()
	at := time.Unix(1_800_000_000, 0)
	one, later := usedAt(at), usedAt(at.Add(halfLife))
	if both := one.merge(one); both.score-later.score > 1e-6 || later.score-both.score > 1e-6 {
		t.Errorf("two uses have score %v, one a half-life later %v", both.score, later.score)
	}
	if a, b := noUses().merge(one).merge(later), later.merge(one); a != b || !a.last.Equal(later.last) {
		t.Errorf("got %v, %v in another order", a, b)
	}
	got, err := decodeUse(one.encode())
	if err != nil || got.score != one.score || !got.last.Equal(one.last) {
		t.Errorf("got %v, %v, want %v", got, err, one)
	}
	if n := noUses().merge(noUses()); !n.last.IsZero() || n.score > -1e300 {
		t.Errorf("merging two empty stats yields %v", n)
	}
}

// On Windows, a file cannot be removed while another program has it open. The test simulates that
// on every platform by replacing a file with a non-empty directory.
func TestUndeletableFileDoesNotBlockEviction(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 1<<20)
	const stuck = "example.com/a/@v/v1.0.0"
	commitVersion(t, d, stuck, 200_000)
	name := file(d, stuck+".zip")
	if err := errors.Join(os.Remove(name), os.MkdirAll(filepath.Join(name, "held"), 0o700)); err != nil {
		t.Fatal(err)
	}
	for i := range 12 {
		commitVersion(t, d, fmt.Sprintf("example.com/b/@v/v1.0.%d", i), 200_000)
		waitForEviction(t, d)
	}
	if n := countObjects(t, d, "example.com/b/@v/v1.0.11"); n != 3 || d.ReadOnly() != nil {
		t.Errorf("%d objects of the last version are there, want 3 (%v)", n, d.ReadOnly())
	}
}

// An eviction pass that frees nothing does not prove that the disk is full if its view is outdated.
func TestWriteGetsSpaceAlthoughTheEvictionPassInProgressFreesNothing(t *testing.T) {
	t.Parallel()
	const limit, old = 1 << 20, "example.com/old/@v/v1.0.0"
	for _, change := range []string{"the version is unpinned", "the version is read"} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var hold atomic.Bool
				resume := make(chan struct{})
				d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Inspect: inspectContent, Limit: Limit{Bytes: limit}, Class: func(string) Class {
					if hold.Swap(false) {
						<-resume
					}
					return Public
				}})
				if err != nil {
					t.Fatal(err)
				}
				defer d.Close()
				mustCommit(t, d, old+".zip", strings.Repeat("x", limit/2))
				synctest.Wait()
				var during func()
				if change == "the version is read" {
					during = func() { want(t, d, old+".zip", strings.Repeat("x", limit/2)) }
				} else if pin, err := d.Create(old + ".mod"); err == nil {
					during = pin.Abort
				} else {
					t.Fatal(err)
				}

				hold.Store(true)
				written := make(chan error)
				go func() { written <- commit(t, d, "example.com/new/@v/v1.0.0.zip", strings.Repeat("x", limit/2)) }()
				time.Sleep(time.Millisecond) // virtual time; the pass is now held
				during()
				synctest.Wait()
				close(resume)
				if err := <-written; err != nil {
					t.Errorf("got %v, want the old version to be evicted", err)
				}
			})
		})
	}
}
