package store

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func markArchived(t *testing.T, d *Disk, version string) {
	t.Helper()
	for _, kind := range []string{".info", ".mod", ".zip"} {
		e, err := d.Stat(version + kind)
		if err == nil {
			err = d.Archived(e)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestArchiveMarksSurviveARestartButNotAChangeOfContentOrArchive(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	open := func(url string) *Disk {
		d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent, Archive: url})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	d := open("s3://one")
	const a, b = "example.com/a/@v/v1.0.0", "example.com/b/@v/v1.0.0"
	commitVersion(t, d, a, 100)
	commitVersion(t, d, b, 100)
	markArchived(t, d, a)
	mustCommit(t, d, a+".info", "other bytes")
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d = open("s3://one")
	var got []string
	for next, more := "", true; more; more = next != "" {
		page, after, err := d.Unarchived(next, 2)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range page {
			got = append(got, e.Name)
		}
		next = after
	}
	if want := []string{a + ".info", b + ".info", b + ".mod", b + ".zip"}; fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if d.IsArchived(a+".info") || !d.IsArchived(a+".mod") || d.IsArchived("example.com/c/@v/v1.0.0.mod") {
		t.Error("IsArchived disagrees with Unarchived")
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d = open("s3://two")
	defer d.Close()
	if all, _, err := d.Unarchived("", 100); err != nil || len(all) != 6 {
		t.Errorf("another archive lacks %d objects, %v, want all 6", len(all), err)
	}
}

// Unarchived public versions are evicted only if a write has no other way to get space. Unarchived
// private versions are never evicted.
func TestUnarchivedVersionsAreEvictedLast(t *testing.T) {
	t.Parallel()
	const limit, size = 20 << 20, 1 << 20
	d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Inspect: inspectContent, Limit: Limit{Bytes: limit}, Archive: "s3://one", Class: func(name string) Class {
		if strings.HasPrefix(name, "corp.example/") {
			return Private
		}
		return Public
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	version := func(host string, i int) string { return fmt.Sprintf("%s/m/@v/v1.%d.0", host, i) }
	commitVersion(t, d, version("corp.example", 0), size)
	for i := range 8 {
		commitVersion(t, d, version("lacks.example", i), size)
	}
	for i := range 20 {
		commitVersion(t, d, version("has.example", i), size)
		markArchived(t, d, version("has.example", i))
	}
	for i := range 8 {
		if countObjects(t, d, version("lacks.example", i)) != 3 {
			t.Errorf("%s was evicted before the archived versions", version("lacks.example", i))
		}
	}
	for i := range 30 { // exceeds the limit, but the writes must still succeed
		commitVersion(t, d, version("more.example", i), size)
	}
	if countObjects(t, d, version("corp.example", 0)) != 3 {
		t.Error("an unarchived private version was evicted")
	}
}

// The mark that records an object as archived expires, so that an object deleted from the archive
// is eventually uploaded again.
func TestArchiveMarksExpire(t *testing.T) {
	t.Parallel()
	d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Inspect: inspectContent, Archive: "s3://one"})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	const name = "example.com/a/@v/v1.0.0.mod"
	mustCommit(t, d, name, "x")
	e, err := d.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	for ago, want := range map[uint32]bool{0: true, markMinDays - 1: true, markMinDays + markJitterDays: false} {
		if err := d.index.put(bucketArchived, name, binary.LittleEndian.AppendUint32(d.archive.prefix(&e), today()-ago)); err != nil {
			t.Fatal(err)
		}
		if got := d.IsArchived(name); got != want {
			t.Errorf("IsArchived with a mark %d days old = %v, want %v", ago, got, want)
		}
	}
}

func TestUnarchivedObjectsAreEvictedOnlyIfTheArchiverIsStuck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		archiveRequests := make(chan struct{}, 1)
		d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Inspect: inspectContent, Limit: Limit{Bytes: 5 * size}, Archive: "s3://one", Archiving: func() bool {
			select {
			case archiveRequests <- struct{}{}:
			default:
			}
			return true
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		stop := make(chan struct{})
		go func() {
			for {
				select {
				case <-archiveRequests:
					time.Sleep(archiveWait / 2)
					all, _, _ := d.Unarchived("", 100)
					_ = d.Archived(all...)
				case <-stop:
					return
				}
			}
		}()
		fill := func(module string) {
			for i := range 12 {
				commitVersion(t, d, fmt.Sprintf("%s/@v/v1.%d.0", module, i), size)
			}
		}
		fill("example.com/a")
		if u := d.Usage(); u.EvictedUnarchived != 0 || u.Evicted[Public].Objects == 0 {
			t.Errorf("with a working archiver: %d of %d evicted objects were unarchived", u.EvictedUnarchived, u.Evicted[Public].Objects)
		}
		stop <- struct{}{}
		fill("example.com/b")
		if u := d.Usage(); u.EvictedUnarchived == 0 || u.LastEvictedUnarchived.IsZero() {
			t.Errorf("with a stuck archiver, no loss is counted: %+v", u)
		}
	})
}
