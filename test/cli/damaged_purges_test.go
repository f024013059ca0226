package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

func TestOnlyNodeDoesNotStartWithoutAPurgeThatItHasLost(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	flags := []string{"--data-dir", dir, "--offline", "--sumdb", "off"}
	p := harness.Serve(t, flags...)
	if status, out := p.Command(t.Context(), "purge", "example.com/m@v1.0.0", "--reason", "leaked"); status != 0 {
		t.Fatalf("purge: status %d: %s", status, out)
	}
	p.Stop()
	file := filepath.Join(dir, "tombstones")
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, bytes.ReplaceAll(data, []byte("leaked"), []byte("leeked")), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // a service manager tries again
		if status, _, stderr := harness.Run(t, nil, append([]string{"serve"}, flags...)...); status != 1 || !strings.Contains(stderr, file) {
			t.Fatalf("got status %d: %s", status, stderr)
		}
	}
}
