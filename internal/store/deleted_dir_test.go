package store

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// Users sometimes clear a cache by deleting its directories while the process is running.
func TestWritesSucceedAfterDirectoriesAreDeleted(t *testing.T) {
	t.Parallel()
	for _, deleted := range []string{".", "objects", "tmp", "quarantine"} {
		t.Run(deleted, func(t *testing.T) {
			t.Parallel()
			if deleted == "." && runtime.GOOS == "windows" {
				t.Skip("Windows cannot remove the index while it is memory-mapped")
			}
			dir := filepath.Join(t.TempDir(), "data")
			d, err := OpenDisk(DiskConfig{Dir: dir})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = d.Close() })
			put(t, d, "example.com/m/@v/v1.0.0.info")
			// Windows refuses to remove a directory while another thread has it open.
			eventually(t, "the directory is removed", func() bool { return os.RemoveAll(filepath.Join(dir, deleted)) == nil })
			const name = "example.com/m/@v/v1.1.0.info"
			put(t, d, name)
			if o, err := d.Open(t.Context(), name); err != nil {
				t.Errorf("Open of the newly committed object: %v", err)
			} else {
				o.File.Close()
			}
			if err := d.PutDocument("example.com/m/@v/list", Document{Body: []byte("v1.1.0\n")}); err != nil {
				t.Error(err)
			}
		})
	}
}

func put(t *testing.T, d *Disk, name string) {
	t.Helper()
	p, err := d.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Abort()
	if _, err := p.Write([]byte("{}")); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Commit(Proof{}); err != nil {
		t.Fatal(err)
	}
}

func TestDeletedQuarantineIsRecreated(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	d := openTest(t, t.TempDir())
	mustCommit(t, d, name, content(name, 100))
	eventually(t, "the directory to be removed", func() bool { return os.RemoveAll(d.quarantine.dir) == nil })
	if err := d.quarantine.remove(func(string) bool { return true }); err != nil {
		t.Errorf("purging the quarantine: %v", err)
	}
	flip(t, file(d, name), 0, 1)
	wantCorrupt(t, d, name)
	if _, err := d.Lost(name); err != nil {
		t.Errorf("the object is not scheduled for repair: %v", err)
	}
}
