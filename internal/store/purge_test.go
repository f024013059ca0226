package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// purgeList implements DiskConfig.Purged for a single name prefix.
type purgeList struct{ prefix atomic.Pointer[string] }

func (b *purgeList) setPrefix(prefix string) { b.prefix.Store(&prefix) }

func (b *purgeList) purged(name string) bool {
	p := b.prefix.Load()
	return p != nil && strings.HasPrefix(name, *p)
}

func openWithPurgeList(t testing.TB, dir string, b *purgeList) *Disk {
	t.Helper()
	d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent, Purged: b.purged})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

func matchAll(string) bool { return true }

func TestPurgeRemovesAllObjectsAndDocumentsUnderAPrefix(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	eventually(t, "the initial index rebuild is complete", d.complete) // otherwise the rebuild could index the file that must stay unindexed
	names := []string{"a.b/c/@v/v1.0.0.mod", "a.b/c/@v/v1.0.0.zip", "a.b/c/@v/v2.0.0.zip", "a.b/cc/@v/v1.0.0.zip"}
	for _, name := range names {
		mustCommit(t, d, name, content(name, 100))
	}
	for _, name := range []string{"a.b/c/@v/list", "a.b/c/@v/master.info", "a.b/c/@latest"} {
		if err := d.PutDocument(name, Document{Body: []byte("v1.0.0\n"), Fetched: time.Now()}); err != nil {
			t.Fatal(err)
		}
	}
	unindexed := file(d, "a.b/c/@v/v3.0.0.zip")
	if err := os.WriteFile(unindexed, []byte(content("x", 10)), 0o600); err != nil {
		t.Fatal(err)
	}
	flip(t, file(d, names[1]), 3, 1)
	d.checked.Remove(names[1])
	wantCorrupt(t, d, names[1]) // moves it to the quarantine
	got, err := d.Purge(t.Context(), "a.b/c/@v/", matchAll)
	if err != nil || got.Objects != 3 {
		t.Fatalf("Purge() = %+v, %v, want 3 objects", got, err)
	}
	if left := walkNames(t, d); !slices.Equal(left, names[3:]) {
		t.Errorf("objects left: %v, want %v", left, names[3:])
	}
	for _, name := range []string{"a.b/c/@v/list", "a.b/c/@v/master.info"} {
		if _, err := d.Document(name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Document(%q): %v, want fs.ErrNotExist", name, err)
		}
	}
	if _, err := d.Document("a.b/c/@latest"); err != nil {
		t.Error(err)
	}
	if left := files(t, filepath.Dir(unindexed)); len(left) != 0 {
		t.Errorf("files left: %v", left)
	}
	if left := files(t, filepath.Join(d.dir, "quarantine")); len(left) != 0 {
		t.Errorf("left in quarantine: %v", left)
	}
	if u := d.Usage(); u.Objects != 1 {
		t.Errorf("%d objects are counted, want 1", u.Objects)
	}
}

func TestPurgeObjectKeepsObjectsWithSimilarNames(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	names := []string{"a.b/c/@v/v1.0.0-rc.1.zip", "a.b/c/@v/v1.0.0-rc.info", "a.b/c/@v/v1.0.0-rc.zip"}
	for _, name := range names {
		mustCommit(t, d, name, content(name, 100))
	}
	got, err := d.PurgeObject(t.Context(), names[2])
	if err != nil || got.Objects != 1 {
		t.Fatalf("PurgeObject() = %+v, %v, want 1 object", got, err)
	}
	if got, err = d.PurgeObject(t.Context(), names[2]); err != nil || got.Objects != 0 {
		t.Fatalf("PurgeObject() again = %+v, %v, want nothing", got, err)
	}
	if left := walkNames(t, d); !slices.Equal(left, names[:2]) {
		t.Errorf("objects left: %v, want %v", left, names[:2])
	}
}

func TestPurgeRejectsMalformedPrefixesAndPathTraversal(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	for _, prefix := range []string{"../x/", "/", "a/../../x/", "a//b"} {
		if _, err := d.Purge(t.Context(), prefix, matchAll); !errors.Is(err, fs.ErrInvalid) {
			t.Errorf("Purge(%q): %v, want fs.ErrInvalid", prefix, err)
		}
	}
}

func TestPurgedNamesAreAbsentAndCannotBeStored(t *testing.T) {
	t.Parallel()
	var b purgeList
	disk := openWithPurgeList(t, t.TempDir(), &b)
	b.setPrefix("none")
	testPurged(t, disk, &b)
	if disk.ReadOnly() != nil {
		t.Errorf("the disk became read-only: %v", disk.ReadOnly())
	}
}

func testPurged(t *testing.T, d *Disk, b *purgeList) {
	t.Helper()
	const name, list = "a.b/c/@v/v1.0.0.zip", "a.b/c/@v/list"
	put := func() {
		p, err := d.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.Commit(Proof{}); err != nil {
			t.Fatal(err)
		}
	}
	put()
	if err := d.PutDocument(list, Document{Body: []byte("v1.0.0\n")}); err != nil {
		t.Fatal(err)
	}
	inProgress, err := d.Create("a.b/c/@v/v2.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	b.setPrefix("a.b/c/")
	if _, err := d.Open(t.Context(), name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open: %v, want fs.ErrNotExist", err)
	}
	if _, err := d.Stat(name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat: %v, want fs.ErrNotExist", err)
	}
	if _, err := d.Document(list); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Document: %v, want fs.ErrNotExist", err)
	}
	if _, err := d.Create(name); !errors.Is(err, ErrPurged) {
		t.Errorf("Create: %v, want ErrPurged", err)
	}
	if err := d.PutDocument(list, Document{}); !errors.Is(err, ErrPurged) {
		t.Errorf("PutDocument: %v, want ErrPurged", err)
	}
	if _, err := inProgress.Commit(Proof{}); !errors.Is(err, ErrPurged) {
		t.Errorf("Commit of a write started before the purge: %v, want ErrPurged", err)
	}
	if got, err := d.PurgeObject(t.Context(), name); err != nil || got.Objects != 1 {
		t.Errorf("PurgeObject: %+v, %v, want 1 object", got, err)
	}
	if got, err := d.Purge(t.Context(), "a.b/", matchAll); err != nil || got.Objects != 0 {
		t.Errorf("Purge: %+v, %v, want no object", got, err)
	}
	b.setPrefix("none")
	_, err = d.Document(list)
	if _, open := d.Open(t.Context(), name); !errors.Is(err, fs.ErrNotExist) || !errors.Is(open, fs.ErrNotExist) {
		t.Errorf("purged names reappeared: %v, %v", err, open)
	}
	put()
}

// The purge starts after the commit has checked that the name is not purged, so the purge could
// miss the new file. The commit itself must delete the file.
func TestPurgeDuringCommitLeavesNoFileOrEntry(t *testing.T) {
	t.Parallel()
	const name = "a.b/c/@v/v1.0.0.zip"
	for _, at := range []string{"indexed", "renamed"} {
		var b purgeList
		d := openWithPurgeList(t, t.TempDir(), &b)
		d.setStep(func(step string) error {
			if step == at {
				b.setPrefix("a.b/")
			}
			return nil
		})
		if err := commit(t, d, name, content(name, 100)); !errors.Is(err, ErrPurged) {
			t.Errorf("commit purged when %s: %v, want ErrPurged", at, err)
		}
		if _, err := os.Lstat(file(d, name)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("purged when %s: the file is there: %v", at, err)
		}
		if left := walkNames(t, d); len(left) != 0 {
			t.Errorf("purged when %s: entries left: %v", at, left)
		}
	}
}

func TestIndexRebuildDeletesPurgedFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const purged, kept = "a.b/c/@v/v1.0.0.zip", "a.b/d/@v/v1.0.0.zip"
	d := openTest(t, dir)
	mustCommit(t, d, purged, content(purged, 100))
	mustCommit(t, d, kept, content(kept, 100))
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "index.db")); err != nil {
		t.Fatal(err)
	}
	var b purgeList
	b.setPrefix("a.b/c/")
	d = openWithPurgeList(t, dir, &b)
	eventually(t, "the index is rebuilt", d.complete)
	if left := walkNames(t, d); !slices.Equal(left, []string{kept}) {
		t.Errorf("objects after a rebuild: %v, want %v", left, kept)
	}
	if _, err := os.Lstat(file(d, purged)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the purged file is still there: %v", err)
	}
	if left := files(t, filepath.Join(dir, "quarantine")); len(left) != 0 {
		t.Errorf("purged objects are in quarantine: %v", left)
	}
}

func TestPurgeRemovesAllMatchingEntriesEvenIfTheyExceedOneBatch(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	for i := range purgeBatch + 10 {
		name := "a.b/c/@v/v1.0." + string(rune('a'+i%26)) + strings.Repeat("x", i/26) + ".info"
		if err := d.index.put(bucketObjects, name, newHasher().record(name, Proof{}).encode()); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := d.Purge(ctx, "a.b/", matchAll); !errors.Is(err, context.Canceled) {
		t.Errorf("Purge() with a canceled context: %v", err)
	}
	if _, err := d.Purge(t.Context(), "a.b/", matchAll); err != nil {
		t.Fatal(err)
	}
	if left := walkNames(t, d); len(left) != 0 {
		t.Errorf("%d entries without files are left", len(left))
	}
}

func TestPurgeRemovesCommittedAndPendingHotCopies(t *testing.T) {
	t.Parallel()
	const name = "a.b/c/@v/v1.0.0.zip"
	put := func(d *Disk, beforeCommit func()) error {
		p, err := d.Hot().Create(name)
		if err != nil {
			return err
		}
		if _, err := p.Write([]byte("bytes")); err != nil {
			t.Fatal(err)
		}
		beforeCommit()
		_, err = p.Commit(Proof{})
		return err
	}
	open := func(d *Disk) error {
		o, err := d.Hot().Open(t.Context(), name)
		if err == nil {
			o.File.Close()
		}
		return err
	}
	var b purgeList
	d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Purged: b.purged, Limit: Limit{Bytes: 1 << 30}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	if err := errors.Join(put(d, func() {}), open(d)); err != nil {
		t.Fatal(err)
	}
	b.setPrefix("a.b/")
	if err := open(d); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open: %v, want fs.ErrNotExist", err)
	}
	if err := put(d, func() {}); !errors.Is(err, ErrPurged) {
		t.Errorf("Create: %v, want ErrPurged", err)
	}
	for _, purge := range []func() (Purged, error){
		func() (Purged, error) { return d.PurgeObject(t.Context(), name) },
		func() (Purged, error) { return d.Purge(t.Context(), "a.b/", matchAll) },
	} {
		b.setPrefix("none")
		if err := put(d, func() {}); err != nil {
			t.Fatal(err)
		}
		b.setPrefix("a.b/")
		if _, err := purge(); err != nil {
			t.Fatal(err)
		}
		if n, _ := d.Hot().Usage(); n != 0 {
			t.Errorf("%d hot copies are left", n)
		}
	}
	b.setPrefix("none")
	if err := put(d, func() { b.setPrefix("a.b/") }); err != nil {
		t.Fatal(err)
	}
	if n, _ := d.Hot().Usage(); n != 0 {
		t.Error("a hot copy that was purged during its write was kept")
	}
}
