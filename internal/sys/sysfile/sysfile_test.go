package sysfile_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

func write(t *testing.T, name, text string) *os.File {
	t.Helper()
	f, err := sysfile.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o666)
	if err == nil {
		_, err = io.WriteString(f, text)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func read(t *testing.T, f *os.File) string {
	t.Helper()
	text := make([]byte, 10)
	n, err := f.ReadAt(text, 0)
	if err != nil && err != io.EOF {
		t.Error(err)
	}
	return string(text[:n])
}

func TestOpenFilesCanBeRenamedAndRemoved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "far", "away"), 0o777); err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(dir, "far", "away", "name")
	write(t, name, "old").Close()
	writer := write(t, filepath.Join(dir, "new"), "new")
	if err := sysfile.Rename(writer.Name(), name); err != nil {
		t.Fatal(err)
	}
	reader, err := sysfile.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	if data, err := sysfile.ReadFile(name); err != nil || string(data) != "new" {
		t.Errorf("ReadFile after the rename: got %q, %v", data, err)
	}
	if err := sysfile.Remove(name); err != nil {
		t.Fatal(err)
	}
	if a, b := read(t, writer), read(t, reader); a != "new" || b != "new" {
		t.Errorf("open files contain %q and %q", a, b)
	}
	writer.Close()
	reader.Close()
	if _, err := sysfile.Open(name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("opening the removed file: %v", err)
	}
}

func TestTempFileStaysUsableAfterRemoval(t *testing.T) {
	t.Parallel()
	f, err := sysfile.CreateTemp(t.TempDir(), "x-*")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := sysfile.Remove(f.Name()); err != nil {
		t.Error(err)
	}
	if _, err := io.WriteString(f, "text"); err != nil || read(t, f) != "text" {
		t.Errorf("the file contains %q, %v", read(t, f), err)
	}
}

func TestTryLockFailsUntilTheExistingLockIsReleased(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "lock")
	first := write(t, name, "")
	second, err := sysfile.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	for i, tt := range []struct {
		f    *os.File
		want bool
	}{{first, true}, {second, false}} {
		if got, err := sysfile.TryLock(tt.f); got != tt.want || err != nil {
			t.Errorf("%d: locked %v, %v", i, got, err)
		}
	}
	if err := sysfile.Unlock(first); err != nil {
		t.Error(err)
	}
	if got, err := sysfile.TryLock(second); !got || err != nil {
		t.Errorf("after Unlock: locked %v, %v", got, err)
	}
}

func TestDirectoryRoundTripsThroughFileURL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, text := range []string{"file://" + dir, "file://" + filepath.ToSlash(dir)} {
		path := sysfile.URL(text)[len("file://"):]
		if got := sysfile.FromURL(path); got != dir {
			t.Errorf("%s is %s, want %s", text, got, dir)
		}
	}
}
