package sysfile

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestHugePagesChangeNeitherTheContentNorTheMemoryUsed(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{1, hugePageSize - 1, hugePageSize, 2*hugePageSize + 1} {
		want := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(want)
		f, err := CreateMemory("test")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		UseHugePages(f, size)
		if _, err := f.Write(want); err != nil {
			t.Fatal(err)
		}
		if err := Seal(f); err != nil { // fails if a mapping remains
			t.Fatalf("size %d: %v", size, err)
		}
		if got, err := io.ReadAll(io.NewSectionReader(f, 0, 2*size)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("size %d: read %d bytes that differ from those written, error %v", size, len(got), err)
		}
		var stat unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &stat); err != nil || stat.Blocks*512 >= size+int64(os.Getpagesize()) {
			t.Errorf("size %d: the file occupies %d bytes, error %v", size, stat.Blocks*512, err)
		}
	}
}
