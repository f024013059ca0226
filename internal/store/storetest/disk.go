package storetest

import (
	"os"
	"testing"

	"github.com/ringmod/ringmod/internal/store"
)

// NewDisk returns an empty store without a limit, which is closed when the test ends.
func NewDisk(tb testing.TB) *store.Disk {
	tb.Helper()
	return OpenDisk(tb, store.DiskConfig{})
}

// OpenDisk is like NewDisk with a configuration, whose Dir and NoTimers it sets.
func OpenDisk(tb testing.TB, cfg store.DiskConfig) *store.Disk {
	tb.Helper()
	cfg.Dir, cfg.NoTimers = tempDir(tb), true
	d, err := store.OpenDisk(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := d.Close(); err != nil {
			tb.Error(err)
		}
	})
	return d
}

// tempDir prefers a directory in memory, because the store syncs each write.
func tempDir(tb testing.TB) string {
	tb.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "ringmod-test-") //nolint:usetesting // TempDir cannot choose the file system
	if err != nil {
		return tb.TempDir()
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
