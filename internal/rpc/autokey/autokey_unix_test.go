//go:build unix

package autokey

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/suite"
)

func TestFileIsPrivateAndRefusedIfItIsNot(t *testing.T) { //nolint:paralleltest // it sets the environment
	file := newHome(t)
	mustOpen(t, "")
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("got %v (%v), want mode 0600", info, err)
	}
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.TempDir()); !errors.Is(err, ErrExposed) {
		t.Errorf("got %v, want %v", err, ErrExposed)
	}
}

func TestServerUsesNoKeysThatAnotherAccountControls(t *testing.T) { //nolint:paralleltest // it sets the environment
	suite.NeedSystem(t) // chown needs root
	const other = 65534
	home := filepath.Dir(filepath.Dir(newHome(t)))
	if err := os.Chown(home, other, other); err != nil {
		t.Fatal(err)
	}
	dataDir := t.TempDir()
	file := filepath.Join(dataDir, FileName)
	if keys := mustOpen(t, dataDir); keys.File != file {
		t.Errorf("with the home of another account: got %s, want %s", keys.File, file)
	}
	if err := os.Chown(file, other, other); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dataDir); !errors.Is(err, ErrForeign) {
		t.Errorf("with a file of another account: got %v, want %v", err, ErrForeign)
	}
}
