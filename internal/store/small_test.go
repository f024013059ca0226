package store

import (
	"fmt"
	"testing"
)

func TestSmallFileIsCachedUntilItChangesOnDisk(t *testing.T) {
	t.Parallel()
	d := openPartitioned(t, t.TempDir())
	const name = "a/1"
	mustCommit(t, d, name, content(name, 100))
	data := content(name, 100)
	eventually(t, "the file is kept", func() bool {
		want(t, d, name, data)
		return d.small.files.Len() == 1
	})
	want(t, d, name, data)
	if d.small.bytes != len(data) || d.small.files.Len() != 1 {
		t.Fatalf("%d bytes of %d files are kept, want %d of 1", d.small.bytes, d.small.files.Len(), len(data))
	}
	flip(t, file(d, name), 3, 1)
	wantCorrupt(t, d, name)
}

// This covers corruption that leaves the file's inode, size and ctime unchanged.
func TestSmallFileWithTheWrongSHA256IsNotServed(t *testing.T) {
	t.Parallel()
	d := openPartitioned(t, t.TempDir())
	mustCommit(t, d, "a/1", content("a/1", 100))
	var c checkedFile
	eventually(t, "the verification is cached", func() (ok bool) {
		want(t, d, "a/1", content("a/1", 100))
		c, ok = d.checked.lookup("a/1")
		return ok
	})
	d.small = newSmallFiles()
	c.SHA256[0]++
	if o := d.openSmall(c, file(d, "a/1")); o != nil {
		t.Error("content that does not match the entry's SHA-256 was served")
	}
}

func TestSmallFileCacheIsBounded(t *testing.T) {
	t.Parallel()
	s := newSmallFiles()
	s.add("first", smallFile{identity{inode: 1}, make([]byte, maxSmall)})
	for i := range 2 * maxSmallBytes / maxSmall {
		s.add(fmt.Sprint(i%(maxSmallBytes/maxSmall)), smallFile{identity{inode: 2}, make([]byte, maxSmall)})
		if s.get("0", identity{inode: 2}) == nil {
			t.Fatal("the most recently used file was evicted")
		}
	}
	if s.bytes > maxSmallBytes || s.bytes != s.files.Len()*maxSmall {
		t.Errorf("%d bytes, %d files", s.bytes, s.files.Len())
	}
	if s.get("first", identity{inode: 1}) != nil {
		t.Error("the least recently used file was not evicted")
	}
	if s.get("0", identity{inode: 3}) != nil {
		t.Error("got cached content for a different file identity")
	}
}
