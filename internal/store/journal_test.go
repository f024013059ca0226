package store

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func journalFiles(t *testing.T, d *Disk) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(d.dir, journalDir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// restartWithDrafts writes drafts (small objects that are not yet committed) to the journal, and
// then closes and reopens the disk without committing them.
func restartWithDrafts(t *testing.T, dir string, drafts ...Draft) *Disk {
	t.Helper()
	d := openPartitioned(t, dir)
	j := d.Journal()
	for _, o := range drafts {
		j.Write(o)
	}
	if err := errors.Join(j.last.Close(), d.Close()); err != nil {
		t.Fatal(err)
	}
	return openPartitioned(t, dir)
}

func TestJournaledButUncommittedObjectsSurviveARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	want := []Draft{
		{Name: "a/1", Data: []byte("one"), Proof: Proof{H1: "h1:x", Verified: true}},
		{Name: "a/2", Data: []byte{}},
	}
	d := restartWithDrafts(t, dir, want[0], Draft{Name: "a/stored", Data: []byte(content("a/stored", 9))}, want[1])
	mustCommit(t, d, "a/stored", content("a/stored", 9))
	drafts, j := d.Drafts()
	if !reflect.DeepEqual(drafts, want) {
		t.Errorf("Drafts = %+v, want %+v", drafts, want)
	}
	if len(journalFiles(t, d)) != 1 {
		t.Error("the drafts are not in the journal any more, though they are not stored")
	}
	j.End()
	if files := journalFiles(t, d); len(files) > 0 {
		t.Errorf("%v is left", files)
	}
	if _, reserved := d.budget.taken(); reserved != 0 {
		t.Errorf("%d bytes are still reserved", reserved)
	}
}

// A power failure or a full disk can leave a journal entry truncated or corrupt.
func TestCorruptLastJournalEntryIsIgnored(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func([]byte) []byte{
		"torn":    func(b []byte) []byte { return b[:len(b)-1] },
		"flipped": func(b []byte) []byte { b[len(b)-8] ^= 1; return b },
		"zeros":   func(b []byte) []byte { clear(b[len(b)/2:]); return b },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := Draft{Name: "a/1", Data: []byte(strings.Repeat("one", 9))}
			d := restartWithDrafts(t, t.TempDir(), first, Draft{Name: "a/2", Data: []byte(strings.Repeat("two", 9))})
			path := journalFiles(t, d)[0]
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, damage(b), 0o600); err != nil {
				t.Fatal(err)
			}
			if drafts, _ := d.Drafts(); !reflect.DeepEqual(drafts, []Draft{first}) {
				t.Errorf("Drafts = %+v, want the first", drafts)
			}
		})
	}
}

// FuzzDrafts checks that the drafts decoded from any input survive a round trip.
func FuzzDrafts(f *testing.F) {
	f.Add(append(Draft{Name: "a", Data: []byte("b"), Proof: Proof{H1: "h1:x", Verified: true}}.encode(), 9))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		var again []byte
		drafts := decodeDrafts(b)
		for _, o := range drafts {
			again = append(again, o.encode()...)
		}
		if got := decodeDrafts(again); !reflect.DeepEqual(got, drafts) {
			t.Errorf("again = %+v, want %+v", got, drafts)
		}
	})
}
