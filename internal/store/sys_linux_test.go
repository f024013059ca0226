package store

import (
	"syscall"
	"testing"
)

func TestDiskSpaceUsesFrsizeAndFallsBackToBsize(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		st   syscall.Statfs_t
	}{
		{"virtiofs, with a large preferred transfer size", syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 100, Bfree: 60, Bavail: 50}},
		{"a file system without fragments", syscall.Statfs_t{Bsize: 4096, Blocks: 100, Bfree: 60, Bavail: 50}},
	} {
		if got, want := spaceIn(&tt.st), (space{used: 40 * 4096, free: 50 * 4096}); got != want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, want)
		}
	}
}
