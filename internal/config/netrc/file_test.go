package netrc_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/config/netrc"
)

func TestFileIsReloadedWhenItChanges(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "netrc")
	f, err := netrc.Open(path, nil)
	if err != nil {
		t.Fatalf("opening a missing file: %v", err)
	}
	for i, password := range []string{"", "first", "second", "third"} {
		if password != "" {
			text := "machine a.test login me password " + password
			when := time.Unix(1_700_000_000+int64(i), 0)
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := os.Chtimes(path, when, when); err != nil {
				t.Fatal(err)
			}
		}
		got := f.Current(t.Context())
		if password == "" && len(got) > 0 || password != "" && (len(got) != 1 || got[0].Password != password) {
			t.Errorf("%q: got %q", password, got)
		}
	}
	if _, err := netrc.Open("", nil); err != nil {
		t.Errorf("no path: %v", err)
	}
	if _, err := netrc.Open(t.TempDir(), nil); err == nil {
		t.Error("a directory was accepted")
	}
}
