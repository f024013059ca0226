package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func commitHot(d *Disk, name, data string) error {
	p, err := d.Hot().Create(name)
	if err != nil {
		return err
	}
	defer p.Abort()
	if err := p.Reserve(int64(len(data))); err != nil {
		return err
	}
	if _, err := io.WriteString(p, data); err != nil {
		return err
	}
	_, err = p.Commit(Proof{H1: "h1:x", Verified: true})
	return err
}

func readHot(t testing.TB, d *Disk, name string) (string, error) {
	t.Helper()
	o, err := d.Hot().Open(t.Context(), name)
	if err != nil {
		return "", err
	}
	defer o.File.Close()
	if o.H1 != "h1:x" || !o.Verified || o.Name != name {
		t.Errorf("entry %+v", o.Entry)
	}
	b, err := io.ReadAll(o.File)
	if int64(len(b)) != o.Size {
		t.Errorf("%d bytes, %d in the entry", len(b), o.Size)
	}
	return string(b), err
}

func checkHotFiles(t testing.TB, d *Disk, want int) {
	t.Helper()
	files, err := os.ReadDir(filepath.Join(d.dir, "hot"))
	if err != nil || len(files) != want {
		t.Errorf("%d files in the hot area, %v, want %d", len(files), err, want)
	}
}

func TestHotCopyCountsTowardUsageButIsNotAStoredObject(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 8<<20)
	before := d.Usage()
	if err := commitHot(d, "a/@v/v1.zip", "hello"); err != nil {
		t.Fatal(err)
	}
	if got, err := readHot(t, d, "a/@v/v1.zip"); got != "hello" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := d.Open(t.Context(), "a/@v/v1.zip"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the store has it, too: %v", err)
	}
	u := d.Usage()
	if u.Objects != 0 || u.Hot != charge(5) || u.Taken-before.Taken != charge(5) || u.Reserved != 0 {
		t.Errorf("usage %+v, want %d bytes more and no object", u, charge(5))
	}
	if err := d.Remove("a/@v/v1.zip"); err != nil {
		t.Fatal(err)
	}
	if _, err := readHot(t, d, "a/@v/v1.zip"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after Remove: %v", err)
	}
	checkHotFiles(t, d, 0)
}

func TestHotCopiesAreDeletedOnRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openTest(t, dir)
	if err := commitHot(d, "a/@v/v1.zip", "hello"); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d = openTest(t, dir)
	checkHotFiles(t, d, 0)
	if u := d.Usage(); u.Hot != 0 {
		t.Errorf("%d bytes are still counted", u.Hot)
	}
}

// Hot copies use at most an eighth of the disk limit, and the least recently used are evicted
// first.
func TestSpaceForHotCopiesIsBounded(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 8<<20)
	limit, size := int64(1<<20), 200<<10
	for i := range 20 {
		if err := commitHot(d, fmt.Sprintf("m/@v/v%d.zip", i), strings.Repeat("x", size)); err != nil {
			t.Fatal(err)
		}
		if _, err := readHot(t, d, "m/@v/v0.zip"); err != nil {
			t.Fatalf("after %d more copies, the most recently used one was evicted: %v", i, err)
		}
		if u := d.Usage(); u.Hot > limit || u.Reserved != 0 {
			t.Fatalf("after %d: %d bytes of %d, %d reserved", i, u.Hot, limit, u.Reserved)
		}
	}
	if _, err := readHot(t, d, "m/@v/v1.zip"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the least recently used copy was not evicted: %v", err)
	}
	checkHotFiles(t, d, 5)
	if err := commitHot(d, "m/@v/huge.zip", strings.Repeat("x", 2<<20)); !errors.Is(err, ErrFull) {
		t.Errorf("more than an eighth: %v, want %v", err, ErrFull)
	}
	checkHotFiles(t, d, 5) // nothing was evicted for the rejected copy
}

func TestStoredObjectsDisplaceHotCopiesButNotViceVersa(t *testing.T) {
	t.Parallel()
	d := openLimited(t, t.TempDir(), 8<<20)
	if err := commitHot(d, "hot/@v/v1.zip", strings.Repeat("x", 900<<10)); err != nil {
		t.Fatal(err)
	}
	for i := range 11 {
		mustCommit(t, d, fmt.Sprintf("own/@v/v%d.zip", i), strings.Repeat("x", 600<<10))
	}
	eventually(t, "the hot copy is evicted", func() bool { return d.Usage().Hot == 0 })
	for i := range 11 {
		if _, err := d.Stat(fmt.Sprintf("own/@v/v%d.zip", i)); err != nil {
			t.Errorf("own object %d was evicted while there were hot copies: %v", i, err)
		}
	}
	if err := commitHot(d, "hot/@v/v1.zip", strings.Repeat("x", 900<<10)); !errors.Is(err, ErrFull) {
		t.Errorf("a hot copy on a full disk: %v, want %v", err, ErrFull)
	}
}

func TestExternallyModifiedHotCopyIsNotServed(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	for name, change := range map[string]func(path string) error{
		"flipped": func(path string) error { return os.WriteFile(path, []byte("hellp"), 0o666) },
		"longer":  func(path string) error { return os.WriteFile(path, []byte("hello, world"), 0o666) },
		"removed": os.Remove,
	} {
		if err := commitHot(d, name, "hello"); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(filepath.Join(d.dir, "hot", "*"))
		if err := change(files[0]); err != nil {
			t.Fatal(err)
		}
		if got, err := readHot(t, d, name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %q, %v, want none", name, got, err)
		}
		checkHotFiles(t, d, 0)
	}
	if u := d.Usage(); u.Hot != 0 || u.Reserved != 0 {
		t.Errorf("%+v, want nothing taken", u)
	}
}

func TestPurgedHotCopiesAreRemovedAndRefused(t *testing.T) {
	t.Parallel()
	var b purgeList
	d := openWithPurgeList(t, t.TempDir(), &b)
	for _, name := range []string{"a/@v/v1.zip", "a/@v/v2.zip", "b/@v/v1.zip"} {
		if err := commitHot(d, name, "hello"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := d.PurgeObject(t.Context(), "b/@v/v1.zip"); err != nil {
		t.Error(err)
	}
	b.setPrefix("a/")
	if _, err := readHot(t, d, "a/@v/v1.zip"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("before it is removed: %v", err)
	}
	if _, err := d.Purge(t.Context(), "a/", matchAll); err != nil {
		t.Error(err)
	}
	checkHotFiles(t, d, 0)
	if err := commitHot(d, "a/@v/v1.zip", "hello"); !errors.Is(err, ErrPurged) {
		t.Errorf("storing it again: %v, want %v", err, ErrPurged)
	}
	checkHotFiles(t, d, 0)
}
