package store

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/store/table/changes"
)

// placeTest uses a name's last character as its partition if it is a digit from 0 to 7. Other names
// have no partition.
func placeTest(name string) (int, bool) {
	last := name[len(name)-1]
	if last < '0' || last > '7' {
		return -1, false
	}
	return int(last - '0'), true
}

func openPartitioned(t testing.TB, dir string) *Disk {
	t.Helper()
	d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent, Place: placeTest, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

func mustSums(t testing.TB, d *Disk) []Sum {
	t.Helper()
	sums, err := d.Sums(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

func mustKeys(t testing.TB, d *Disk, p int) []Key {
	t.Helper()
	keys, err := d.Keys(t.Context(), p, Key{}, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// The cases cover an intact index, one that lacks some or all partition keys, and a deleted index.
func TestPartitionSumsAndKeysAreUnchangedAfterARestart(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		damage func(t *testing.T, index string)
	}{
		{"intact index", func(*testing.T, string) {}},
		{"no keys bucket", func(t *testing.T, index string) {
			t.Helper()
			changeIndex(t, index, func(tx *bolt.Tx) error { return tx.DeleteBucket([]byte(bucketKeys)) })
		}},
		{"half of the keys", func(t *testing.T, index string) {
			t.Helper()
			changeIndex(t, index, func(tx *bolt.Tx) error {
				b := tx.Bucket([]byte(bucketKeys))
				n := 0
				return b.ForEach(func(k, _ []byte) error {
					if n++; n%2 == 0 {
						return nil
					}
					return b.Delete(slices.Clone(k))
				})
			})
		}},
		{"a lost index", func(t *testing.T, index string) {
			t.Helper()
			if err := os.Remove(index); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			d := openPartitioned(t, dir)
			for i := range 16 {
				name := fmt.Sprintf("a/%d", i)
				mustCommit(t, d, name, content(name, 10+i))
			}
			if err := d.Remove("a/3"); err != nil {
				t.Fatal(err)
			}
			want, keys := mustSums(t, d), mustKeys(t, d, 1)
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
			test.damage(t, filepath.Join(dir, "index.db"))
			d = openPartitioned(t, dir)
			eventually(t, "the sums are as before", func() bool { return slices.Equal(mustSums(t, d), want) })
			got := mustKeys(t, d, 1)
			if !slices.EqualFunc(got, keys, func(a, b Key) bool { return a.compare(b) == 0 && a.Digest == b.Digest && a.Size == b.Size }) {
				t.Errorf("keys %+v, want %+v", got, keys)
			}
		})
	}
}

func changeIndex(t testing.TB, path string, change func(*bolt.Tx) error) {
	t.Helper()
	db, err := bolt.Open(path, 0o666, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.Update(change); err != nil {
		t.Fatal(err)
	}
}

// Older releases of ringmod remove an object's index entry without removing its partition key.
func TestPartitionKeysOfRemovedObjectsAreNotListed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openPartitioned(t, dir)
	mustCommit(t, d, "a/1", "x")
	mustCommit(t, d, "b/1", "x")
	want := mustSums(t, d)[1].Objects - 1
	d.Close()
	changeIndex(t, filepath.Join(dir, "index.db"), func(tx *bolt.Tx) error {
		return tx.Bucket([]byte(bucketObjects)).Delete([]byte("a/1"))
	})
	d = openPartitioned(t, dir)
	if keys := mustKeys(t, d, 1); len(keys) != 1 || keys[0].Name != "b/1" || mustSums(t, d)[1].Objects != want {
		t.Errorf("%+v, %+v", keys, mustSums(t, d))
	}
}

func TestInitialPartitionSumsCountEachConcurrentWriteOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openPartitioned(t, dir)
	d.cancel()
	d.running.Wait()
	fillIndex(t, d, 3*scanPage)
	d.Close()
	d = openPartitioned(t, dir)
	done := make(chan struct{})
	go func() {
		defer close(done)
		random := rand.New(rand.NewPCG(1, 1))
		for range 25 {
			name := fmt.Sprintf("m%06d/0", random.IntN(3*scanPage))
			if random.IntN(2) == 0 {
				if err := d.Remove(name); err != nil {
					t.Error(err)
				}
			} else if err := commit(t, d, name, content(name, random.IntN(50))); err != nil {
				t.Error(err)
			}
		}
	}()
	mustSums(t, d)
	<-done
	got := mustSums(t, d)
	d.Close()
	changeIndex(t, filepath.Join(dir, "index.db"), func(*bolt.Tx) error { return nil }) // invalidates the saved sums
	d = openPartitioned(t, dir)
	if want := mustSums(t, d); !slices.Equal(got, want) || len(mustKeys(t, d, 0)) != int(want[0].Objects) {
		t.Errorf("%+v, recounted %+v, %d keys", got, want, len(mustKeys(t, d, 0)))
	}
}

// fillIndex commits one real object and adds n index entries without files. Those are dated an hour
// earlier and marked as checked, so that dropOrphans does not delete them.
func fillIndex(t testing.TB, d *Disk, n int) {
	t.Helper()
	mustCommit(t, d, fmt.Sprintf("m%06d/0", n), "x")
	var writes []*indexWrite
	for i := range n {
		name := fmt.Sprintf("m%06d/%d", i, i%8)
		r := &record{Entry: Entry{Name: name, SHA256: sha256.Sum256([]byte(name)), Size: 300_000, Stored: time.Now().Add(-time.Hour)}, sums: make([]uint32, 3)}
		writes = append(writes, &indexWrite{bucket: bucketObjects, name: name, value: seal(bucketObjects, name, r.encode())})
	}
	if err := d.index.submit(writes...); err != nil {
		t.Fatal(err)
	}
	orphans := changes.Reader{DB: d.Tables(), Name: "orphans"}
	if err := orphans.CatchUp(t.Context(), func([]string) error { return nil }, func() error { return nil }); err != nil {
		t.Fatal(err)
	}
}

// BenchmarkCount measures the first call to Sums on a disk with 100,000 objects.
func BenchmarkCount(b *testing.B) {
	dir := b.TempDir()
	d := openPartitioned(b, dir)
	fillIndex(b, d, 100_000)
	d.Close()
	for b.Loop() {
		b.StopTimer()
		changeIndex(b, filepath.Join(dir, "index.db"), func(*bolt.Tx) error { return nil }) // invalidates the saved sums
		d = openPartitioned(b, dir)
		b.StartTimer()
		mustSums(b, d)
		b.StopTimer()
		d.Close()
		b.StartTimer()
	}
}

func TestDiskRemembersABoundedNumberOfEvictedObjects(t *testing.T) {
	t.Parallel()
	d := &Disk{recentlyEvicted: newEvictedNames()}
	d.recentlyEvicted.add("a")
	if d.Evicted("a").IsZero() || !d.Evicted("b").IsZero() {
		t.Error("Evicted must report \"a\" but not \"b\"")
	}
	d.recentlyEvicted.forget("a")
	if !d.Evicted("a").IsZero() {
		t.Error("not forgotten")
	}
	for i := range 3 * maxEvictedNames {
		d.recentlyEvicted.add(fmt.Sprint(i))
	}
	if d.recentlyEvicted.Len() > maxEvictedNames || d.Evicted(fmt.Sprint(3*maxEvictedNames-1)).IsZero() || !d.Evicted("0").IsZero() {
		t.Errorf("%d are remembered", d.recentlyEvicted.Len())
	}
}

func TestOpenUpdatesTheLastUseTimeUnlessTheContextOptsOut(t *testing.T) {
	t.Parallel()
	d := openPartitioned(t, t.TempDir())
	mustCommit(t, d, "a/1", content("a/1", 10))
	longAgo := time.Now().Add(-50 * 24 * time.Hour)
	if err := d.Backdate("a/1", longAgo); err != nil {
		t.Fatal(err)
	}
	sums := mustSums(t, d)
	o, err := d.Open(t.Context(), "a/1")
	if err != nil {
		t.Fatal(err)
	}
	o.File.Close()
	if used := mustKeys(t, d, 1)[0].Used; !used.Equal(longAgo) {
		t.Errorf("used at %v, want %v", used, longAgo)
	}
	d.Use("a/1")
	if used := mustKeys(t, d, 1)[0].Used; time.Since(used) > time.Minute {
		t.Errorf("used at %v, want now", used)
	}
	if err := d.flushUses(); err != nil {
		t.Fatal(err)
	}
	if used := mustKeys(t, d, 1)[0].Used; time.Since(used) > time.Minute {
		t.Errorf("with uses in the index, used at %v, want now", used)
	}
	if got := mustSums(t, d); !slices.Equal(got, sums) {
		t.Error("the sums depend on uses")
	}
	if err := d.Backdate("a/2", longAgo); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Backdate of a missing object: %v", err)
	}
}

// The test also checks that Evicted reports exactly the objects that were evicted.
func TestHasRoomIsFalseOnAFullOrReadOnlyDisk(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 2<<20)
	if !d.HasRoom() {
		t.Error("an empty disk has no room")
	}
	for i := range 40 {
		commitVersion(t, d, fmt.Sprintf("example.com/m%d/@v/v1.0.0", i), 100_000)
	}
	waitForEviction(t, d)
	for i := 40; d.HasRoom(); i++ { // eviction may have freed enough space for HasRoom to be true, so fill the disk again
		commitVersion(t, d, fmt.Sprintf("example.com/m%d/@v/v1.0.0", i), 100_000)
	}
	waitForEviction(t, d)
	evicted := 0
	for i := range 40 {
		name := fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i)
		_, err := d.Stat(name)
		if at := d.Evicted(name); at.IsZero() != (err == nil) {
			t.Errorf("%s: evicted at %v, %v", name, at, err)
		}
		if err != nil {
			evicted++
		}
	}
	if evicted == 0 {
		t.Error("nothing was evicted")
	}
	mustCommit(t, d, "example.com/m0/@v/v1.0.0.zip", "x")
	if at := d.Evicted("example.com/m0/@v/v1.0.0.zip"); !at.IsZero() {
		t.Errorf("evicted at %v though it was stored since", at)
	}
	_ = d.checkWriteError(syscall.ENOSPC)
	if d.HasRoom() {
		t.Error("a read-only disk has room")
	}
}

func (k Key) compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Hash, o.Hash), cmp.Compare(k.Name, o.Name))
}
