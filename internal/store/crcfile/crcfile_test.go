package crcfile

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestReaderFollowsAGrowingFileAndStopsBeforeDamage(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		data := make([]byte, 1+r.IntN(4*ChunkSize))
		_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(data) // it never fails
		file, err := os.Create(filepath.Join(t.TempDir(), "f"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { file.Close() })
		var sums Growing
		var got bytes.Buffer
		follower := NewReader(file, &sums, nil)
		for rest := data; len(rest) > 0; {
			n, err := file.Write(rest[:min(len(rest), 1+r.IntN(2*ChunkSize))])
			sums.Add(rest[:n])
			if _, readErr := Copy(&got, follower); err != nil || readErr != nil {
				t.Fatal(err, readErr)
			}
			rest = rest[n:]
		}
		if !bytes.Equal(got.Bytes(), data) {
			t.Fatalf("seed %d: the content differs", seed)
		}

		at, reported := r.IntN(len(data)), 0
		if _, err := file.WriteAt([]byte{^data[at]}, int64(at)); err != nil {
			t.Fatal(err)
		}
		prefix, err := io.ReadAll(NewReader(file, &sums, func(error) { reported++ }))
		if !errors.Is(err, cacheapi.ErrCorrupt) || reported != 1 || !bytes.Equal(prefix, data[:at-at%ChunkSize]) {
			t.Errorf("seed %d: with damage at %d, got %d bytes, %v, and %d reports", seed, at, len(prefix), err, reported)
		}
	}
}
