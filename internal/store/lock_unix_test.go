//go:build unix

package store

import (
	"syscall"
	"testing"
)

// The duplicated descriptor simulates a child process, which holds a copy of the lock file's
// descriptor between fork and exec.
func TestCloseUnlocksDespiteADuplicatedDescriptor(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openTest(t, dir)
	inherited, err := syscall.Dup(int(d.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(inherited)
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := OpenDisk(DiskConfig{Dir: dir})
	if err != nil {
		t.Fatalf("opening again: %v", err)
	}
	again.Close()
}
