package direct

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
)

func TestOverlappingCloneCleanupsReleaseAllCommandSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := New(Config{Dir: t.TempDir(), Keep: 1, AtOnce: 2})
		clone := filepath.Join(d.publicCache(), "cache", "vcs", "clone")
		if err := os.MkdirAll(clone, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(clone, "pack"), []byte("over the limit"), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 { // simulate long-running commands that take all slots
			d.slots <- struct{}{}
		}
		for range 2 {
			go d.sweep(t.Context())
			synctest.Wait()
		}
		for range 2 {
			<-d.slots
			synctest.Wait()
		}
		if taken := len(d.slots); taken != 0 {
			t.Errorf("%d slots are still taken", taken)
		}
	})
}
