package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDiskWithoutASourceEvictsOnlyOrphanedVersions(t *testing.T) {
	t.Parallel()
	const size, versions = 1 << 20, 8
	const tile, orphan = "sumdb/sum.golang.org/tile/8/0/001", "moved.example/m/@v/v1.0.0"
	dir := t.TempDir()
	open := func(limit int64) *Disk {
		d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent, Limit: Limit{Bytes: limit}, NoSource: true, Class: func(name string) Class {
			if strings.HasPrefix(name, orphan) {
				return Orphaned
			}
			return Public
		}})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	version := func(i int) string { return fmt.Sprintf("example.com/m/@v/v1.%d.0", i) }
	d := open(20 * size)
	mustCommit(t, d, tile, "x")
	commitVersion(t, d, orphan, size)
	for i := range versions {
		commitVersion(t, d, version(i), size)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}

	d = open(4 * size) // as if another program had filled the file system
	defer d.Close()
	if err := commit(t, d, version(versions)+".zip", content("new", size)); !errors.Is(err, ErrFull) {
		t.Errorf("a write beyond the limit: got %v", err)
	}
	eventually(t, "the eviction of the orphaned version", func() bool { return countObjects(t, d, orphan) == 0 })
	for i := range versions {
		if countObjects(t, d, version(i)) != 3 {
			t.Errorf("%s was evicted", version(i))
		}
	}
	if _, err := d.Stat(tile); err != nil {
		t.Errorf("the tile: %v", err)
	}
}

const keptVersion = "gone.example/m/@v/v1.0.0"

var importMark = KeepMark{Since: 1, Imported: true}

func mustKeep(t testing.TB, d *Disk, mark KeepMark) {
	t.Helper()
	if stored, err := d.Keep(t.Context(), keptVersion+".mod", mark); err != nil || !stored {
		t.Fatalf("Keep = %v, %v", stored, err)
	}
}

func mustBeKept(t testing.TB, d *Disk) Kept {
	t.Helper()
	kept, err := d.Kept(keptVersion + ".mod")
	if err != nil || kept.Mark.IsZero() {
		t.Fatalf("Kept = %+v, %v", kept, err)
	}
	return kept
}

// overfill stores three times as much as a disk with a limit of 8 MiB has room for.
func overfill(t *testing.T, d *Disk) {
	t.Helper()
	for i := range 24 {
		commitVersion(t, d, fmt.Sprintf("example.com/filler/@v/v1.%d.0", i), 1<<20)
	}
	waitForEviction(t, d)
}

func TestKeptVersionOutlastsEviction(t *testing.T) {
	t.Parallel()
	const tile = "sumdb/sum.golang.org/tile/8/0/001"
	for name, disturb := range map[string]func(t *testing.T, d *Disk) *Disk{
		"undisturbed": func(_ *testing.T, d *Disk) *Disk { return d },
		"after the loss of the index": func(t *testing.T, d *Disk) *Disk {
			t.Helper()
			if err := errors.Join(d.Close(), os.Remove(filepath.Join(d.dir, "index.db"))); err != nil {
				t.Fatal(err)
			}
			d = openLimited(t, d.dir, 8<<20)
			eventually(t, "the rebuild", func() bool { return !d.isRebuilding() })
			mustBeKept(t, d)
			return d
		},
		"after the loss of its row": func(t *testing.T, d *Disk) *Disk {
			t.Helper()
			if err := d.index.remove(keptVersion+".", bucketKeeps); err != nil {
				t.Fatal(err)
			}
			return d
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := openLimited(t, t.TempDir(), 8<<20)
			mustCommit(t, d, tile, content(tile, 100))
			mustCommit(t, d, keptVersion+".mod", content("mod", 100))
			mustKeep(t, d, importMark)
			mustCommit(t, d, keptVersion+".zip", content("zip", 1<<20))
			d = disturb(t, d)
			overfill(t, d)
			if kept := mustBeKept(t, d); len(kept.Files) != 2 || !kept.Mark.Imported {
				t.Errorf("kept: %+v", kept)
			}
			want(t, d, tile, content(tile, 100))
		})
	}
}

func TestEndedMarkAllowsEviction(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*Disk, context.Context, Kept) error{"released": (*Disk).Release, "handed over": (*Disk).HandOver} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := openLimited(t, t.TempDir(), 8<<20)
			commitVersion(t, d, keptVersion, 1<<20)
			mustKeep(t, d, importMark)
			if err := end(d, t.Context(), mustBeKept(t, d)); err != nil {
				t.Fatal(err)
			}
			overfill(t, d)
			if n := countObjects(t, d, keptVersion); n > 0 {
				t.Errorf("%d files are left", n)
			}
			wantNoKeeps(t, d)
		})
	}
}

func wantNoKeeps(t *testing.T, d *Disk) {
	t.Helper()
	files, err := os.ReadDir(filepath.Join(d.dir, "kept"))
	err = errors.Join(err, d.index.view(func(s *snapshot) error {
		for _, bucket := range []string{bucketKeeps, bucketKeepSums, bucketRechecks} {
			if !s.isEmpty(bucket) {
				t.Errorf("bucket %s has rows", bucket)
			}
		}
		return nil
	}))
	if err != nil || len(files) > 0 {
		t.Errorf("keep files: %v, %v", files, err)
	}
}

func TestPurgeRemovesAKeptVersionAndItsMark(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	commitVersion(t, d, keptVersion, 100)
	mustKeep(t, d, importMark)
	if removed, err := d.Purge(t.Context(), keptVersion, func(string) bool { return true }); err != nil || removed.Objects != 3 {
		t.Fatalf("Purge = %+v, %v", removed, err)
	}
	wantNoKeeps(t, d)
}

func TestReleaseAppliesOnlyToTheMarkAndFilesThatWereChecked(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	release := func(k Kept, wantKept bool, when string) {
		t.Helper()
		if err := d.Release(t.Context(), k); err != nil || d.KeepMark(keptVersion+".mod").IsZero() == wantKept {
			t.Fatalf("%s: Release = %v, and the mark is %v", when, err, d.KeepMark(keptVersion+".mod"))
		}
	}
	mustCommit(t, d, keptVersion+".mod", "mod")
	mustKeep(t, d, importMark)
	checked := mustBeKept(t, d)
	mustCommit(t, d, keptVersion+".info", "info")
	release(checked, true, "after another file")

	checked, newer := mustBeKept(t, d), KeepMark{Since: 2}
	mustKeep(t, d, newer)
	release(checked, true, "after another mark")
	release(mustBeKept(t, d), false, "unchanged")

	if mustKeep(t, d, newer); !d.KeepMark(keptVersion + ".mod").IsZero() {
		t.Error("a replica has brought the released mark back")
	}
	mustCommit(t, d, keptVersion+".zip", "zip")
	mustKeep(t, d, newer)
	mustBeKept(t, d)
}

func TestKeptSumDependsOnlyOnTheKeptFiles(t *testing.T) {
	t.Parallel()
	d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Place: func(string) (int, bool) { return 3, true }})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 150 {
		name := fmt.Sprintf("example.com/m/@v/v1.%d.0.%s", random.IntN(2), versionSuffixes[random.IntN(3)])
		switch random.IntN(5) {
		case 0, 1:
			err = commit(t, d, name, "x")
		case 2:
			err = d.Remove(name)
		case 3:
			_, err = d.Keep(t.Context(), name, KeepMark{Since: int64(i + 1)})
		case 4:
			kept, _ := d.Kept(name)
			err = d.Release(t.Context(), kept)
		}
		sums, sumsErr := d.Sums(t.Context())
		keys, keysErr := d.Keys(t.Context(), 3, Key{}, 10)
		if err := errors.Join(err, sumsErr, keysErr); err != nil {
			t.Fatal(err)
		}
		var want uint64
		for _, k := range keys {
			if k.Keep != d.KeepMark(k.Name) {
				t.Fatalf("step %d: the key of %s has the mark %v", i, k.Name, k.Keep)
			}
			if !k.Keep.IsZero() {
				want ^= k.Hash
			}
		}
		if len(keys) > 0 && sums[3].Kept != want {
			t.Fatalf("step %d: the sum is %x, want %x", i, sums[3].Kept, want)
		}
	}
}

func TestDiskReportsWhenKeptVersionsLeaveNoRoom(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 8<<20)
	commitVersion(t, d, keptVersion, 5<<20)
	mustKeep(t, d, importMark)
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d = openLimited(t, d.dir, 4<<20) // as if another program had filled the file system
	eventually(t, "the problem", func() bool { return d.Usage().Unevictable > 5<<20 && !d.HasRoomToKeep() })
	if _, err := d.Purge(t.Context(), keptVersion, func(string) bool { return true }); err != nil || d.Usage().Unevictable > 0 {
		t.Errorf("after a purge: %v, %+v", err, d.Usage())
	}
}

func TestRoomExcludesKeptAndPrivateVersionsAndAShareForDownloads(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	d := openLimited(t, t.TempDir(), 20*mib)
	wantRoom := func(want int64, when string) {
		t.Helper()
		if room, err := d.Room(t.Context()); err != nil || room > want || room < want-mib/2 {
			t.Errorf("%s: Room = %d, %v, want almost %d", when, room, err, want)
		}
	}
	wantCost := func(want int64, when string) {
		t.Helper()
		if cost, err := d.KeepCost(keptVersion+".zip", 4*mib); err != nil || cost < want || cost > want+4*overhead {
			t.Errorf("%s: KeepCost = %d, %v, want about %d", when, cost, err, want)
		}
	}
	wantCost(4*mib, "absent")
	commitVersion(t, d, keptVersion, 4*mib)
	wantRoom(16*mib, "public")
	wantCost(4*mib, "public")
	mustKeep(t, d, importMark)
	wantRoom(12*mib, "kept")
	wantCost(0, "kept")
	commitVersion(t, d, "corp.example/m/@v/v1.0.0", 2*mib)
	wantRoom(10*mib, "private")
}

// BenchmarkEvictionPass selects a twentieth of 100,000 versions.
func BenchmarkEvictionPass(b *testing.B) {
	const versions = 100_000
	for _, percentKept := range []int{0, 1, 50} {
		b.Run(fmt.Sprint("kept=", percentKept, "%"), func(b *testing.B) {
			d := openTest(b, b.TempDir())
			var names []string
			var marks []*indexWrite
			for i := range versions {
				version := fmt.Sprintf("code.example/owner%05d/repository/@v/v1.%d.0.", i/10, i%10)
				names = append(names, version+"info", version+"mod", version+"zip")
				if i%100 < percentKept {
					marks = append(marks, keepRow{mark: importMark, state: kept}.write(version))
				}
			}
			if err := errors.Join(d.AddEntries(names), d.index.submit(marks...)); err != nil {
				b.Fatal(err)
			}
			d.budget.requested = 1 // a waiting writer turns the pauses off
			for b.Loop() {
				if _, _, err := d.coldest(b.Context(), versions/20*3*charge(1)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
