package fill

import (
	"archive/zip"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/node/verify"
)

// A zero timeout simulates a large zip on a slow machine. The timeout must limit only the checksum
// database lookup, not the hashing of the zip.
func TestInspectTimeoutDoesNotRejectAValidZip(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "v1.0.0.zip")
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z := zip.NewWriter(f)
	w, err := z.Create("example.com/m@v1.0.0/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte("module example.com/m\n")); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	i := NewInspector(verify.New(1))
	i.lookupTimeout = 0
	if p, err := i.Inspect("example.com/m/@v/v1.0.0.zip", f); err != nil || p.H1 == "" {
		t.Errorf("got %q, %v, want the h1 of the valid zip", p.H1, err)
	}
}
