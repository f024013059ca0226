package storage

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// The ioctl with which ext4 and XFS stop all I/O, and its flag for discarding the log. See ioctl_xfs_goingdown(2).
const (
	fsShutdown           = 0x8004587d
	fsShutdownNoLogFlush = 2
)

// loopDisk is a file system on a loop device that can lose power.
type loopDisk struct {
	t          *testing.T
	image, dir string
}

// newLoopDisk mounts an empty file system of the given type on dir until the test ends.
func newLoopDisk(t *testing.T, fileSystem, dir string) *loopDisk {
	t.Helper()
	mkfs, err := exec.LookPath("mkfs." + fileSystem)
	if _, errLoop := os.Stat("/dev/loop-control"); err != nil || errLoop != nil || os.Getuid() != 0 {
		t.Skipf("needs root, loop devices and mkfs.%s", fileSystem)
	}
	d := &loopDisk{t: t, image: filepath.Join(t.TempDir(), "image"), dir: dir}
	d.run("truncate", "--size=8G", d.image)
	options := map[string][]string{"ext4": {"-E", "lazy_journal_init=1"}, "xfs": {"-l", "size=64m"}}[fileSystem]
	d.run(mkfs, append(options, "-q", d.image)...)
	d.run("mkdir", "-p", dir)
	d.mount()
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return d
}

func (d *loopDisk) run(program string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
}

func (d *loopDisk) mount() { d.run("mount", "-o", "loop", d.image, d.dir) }

// canary is a file that is written without a sync just before the power fails.
func (d *loopDisk) canary() string { return filepath.Join(d.dir, "canary") }

// powerOff discards everything that has not reached the device. All later I/O fails.
func (d *loopDisk) powerOff() {
	d.t.Helper()
	if err := os.WriteFile(d.canary(), []byte("not synced"), 0o600); err != nil {
		d.t.Fatal(err)
	}
	root, err := os.Open(d.dir)
	if err != nil {
		d.t.Fatal(err)
	}
	defer root.Close()
	if err := unix.IoctlSetPointerInt(int(root.Fd()), fsShutdown, fsShutdownNoLogFlush); err != nil {
		d.t.Fatalf("shutting down %s: %v", d.dir, err)
	}
}

// powerOn mounts the file system again, which replays its log. It reports whether the canary was lost.
func (d *loopDisk) powerOn() (lostData bool) {
	d.t.Helper()
	d.run("umount", d.dir)
	d.mount()
	content, _ := os.ReadFile(d.canary())
	_ = os.Remove(d.canary())
	return len(content) == 0
}
