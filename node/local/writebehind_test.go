package local_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/local"
)

const name = "example.com/m/@v/v1.0.0.mod"

func open(t *testing.T, dir string) (*store.Disk, *local.WriteBehind) {
	t.Helper()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	w := local.NewWriteBehind(disk, nil)
	w.UseJournal(disk)
	t.Cleanup(func() { w.Wait(); disk.Close() })
	return disk, w
}

// readJournal returns the concatenated journal files.
func readJournal(t *testing.T, dir string) (all []byte) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "journal", "*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text, _ := os.ReadFile(file) // the file may have been removed
		all = append(all, text...)
	}
	return all
}

// The test simulates a killed process by copying the journal to a new directory while the write is
// pending.
func TestPendingWriteIsRecoveredFromTheJournal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir, next := t.TempDir(), t.TempDir()
		_, w := open(t, dir)
		if err := w.Put(t.Context(), name, []byte("module example.com/m\n"), store.Proof{H1: "h1:x"}); err != nil {
			t.Fatal(err)
		}
		var saved []byte
		for pending := true; pending && !bytes.Contains(saved, []byte(name)); {
			w.Stir()
			saved = readJournal(t, dir)
			_, _, pending = w.Pending(name)
			<-time.After(time.Millisecond)
		}
		if err := os.Mkdir(filepath.Join(next, "journal"), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(next, "journal", "left"), saved, 0o600); err != nil {
			t.Fatal(err)
		}
		disk, w := open(t, next)
		if data, proof, ok := w.Pending(name); string(data) != "module example.com/m\n" || proof.H1 != "h1:x" || !ok {
			t.Errorf("Pending = %q, %v, %t, want the data and hash passed to Put", data, proof, ok)
		}
		w.Wait()
		if _, err := disk.Stat(name); err != nil {
			t.Errorf("the recovered object was not stored: %v", err)
		}
		if left := readJournal(t, next); len(left) > 0 {
			t.Errorf("the journal still has %d bytes", len(left))
		}
	})
}

// A node that rebuilds its index stores checksum records while it is still starting.
func TestJournalIsResumedAfterAnEarlierPut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const early = "example.com/early/@v/v1.0.0.mod"
		disk, _ := open(t, t.TempDir())
		left := disk.Journal()
		defer left.End()
		left.Write(store.Draft{Name: name, Data: []byte("module example.com/m\n")})
		w := local.NewWriteBehind(disk, nil)
		if err := w.Put(t.Context(), early, []byte("module example.com/early\n"), store.Proof{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		w.UseJournal(disk)
		w.Wait()
		for _, name := range []string{name, early} {
			if _, err := disk.Stat(name); err != nil {
				t.Error(err)
			}
		}
	})
}
