package systest

import (
	"fmt"
	"os"
	"syscall"
	"testing"
)

// MountTmpfs mounts a tmpfs of the given size on dir until the test ends. If it cannot, the test is
// skipped, or fails in CI. The returned function resizes the file system, but not below the size of
// its contents.
func MountTmpfs(t *testing.T, dir string, bytes int64) (resize func(bytes int64) error) {
	t.Helper()
	size := func(n int64) string { return fmt.Sprintf("size=%d", n) }
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, size(bytes)); err != nil {
		if os.Getenv("CI") != "true" {
			t.Skipf("mounting a tmpfs needs root: %v", err)
		}
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return func(n int64) error { return syscall.Mount("", dir, "", syscall.MS_REMOUNT, size(n)) }
}
