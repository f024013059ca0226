package module

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestZipCacheEvictsOnlyUnusedFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newZipCache(t.TempDir(), 4, 8)
		with := func(data string, use func() error) error {
			return c.with(t.Context(), data, 4, func() (*cacheapi.Object, error) { return objectOf(data), nil }, func(path string) error {
				err := use()
				if got, _ := os.ReadFile(path); string(got) != data {
					t.Errorf("got %q, want %q", got, data)
				}
				return err
			})
		}
		done := func() error { return nil }
		if err := with("aaaa", func() error { return errors.Join(with("bbbb", done), with("cccc", done)) }); err != nil || len(c.files) != 2 {
			t.Errorf("got %v and %d files, want 2", err, len(c.files))
		}
		if err := with("aaaa", func() error { return with("bbbb", func() error { return with("cccc", done) }) }); !errors.Is(err, render.ErrBusy) {
			t.Errorf("with all files in use: got %v, want ErrBusy", err)
		}
		if err := with("longer", done); !errors.Is(err, errZipChanged) {
			t.Errorf("for a wrong size: got %v", err)
		}
		err := with("dddd", func() error {
			time.Sleep(2 * zipLifetime)
			return nil
		})
		if left, _ := os.ReadDir(c.dir); err != nil || len(c.files) > 0 || len(left) > 0 {
			t.Errorf("after expiry: got %v, %d entries and %d files", err, len(c.files), len(left))
		}
	})
}

func TestZipCacheRejectsCorruptCopy(t *testing.T) {
	t.Parallel()
	c := newZipCache(t.TempDir(), 4, 8)
	obj := objectOf("aaaa")
	obj.SHA256[0]++
	err := c.with(t.Context(), "a", 4, func() (*cacheapi.Object, error) { return obj, nil }, func(string) error { return nil })
	if !errors.Is(err, errZipChanged) || len(c.files) > 0 {
		t.Errorf("got %v and %d files", err, len(c.files))
	}
}

func TestZipCacheRemovesOnlyItsOrphans(t *testing.T) {
	t.Parallel()
	dir, old := t.TempDir(), time.Now().Add(-2*orphanAge)
	orphan := filepath.Join(dir, zipPrefix+"1.zip")
	for name, modified := range map[string]time.Time{orphan: old, filepath.Join(dir, zipPrefix+"2.zip"): time.Now(), filepath.Join(dir, "other.zip"): old} {
		if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Chtimes(name, modified, modified)); err != nil {
			t.Fatal(err)
		}
	}
	newZipCache(dir, 4, 8)
	left, _ := os.ReadDir(dir)
	if _, err := os.Stat(orphan); err == nil || len(left) != 2 {
		t.Errorf("got %v, want all but the orphan", left)
	}
}

func TestMemoStaysWithinItsLimit(t *testing.T) {
	t.Parallel()
	m := newMemo[*goMod](10_000)
	for i, size := range []int64{4000, 4000, 4000, 20_000} {
		if _, err := m.get(t.Context(), string(rune('a'+i)), func() (*goMod, error) { return &goMod{bytes: size}, nil }); err != nil {
			t.Fatal(err)
		}
	}
	if keys := m.entries.Keys(); m.size > m.limit || len(keys) != 2 || keys[0] != "b" {
		t.Errorf("got %d bytes and the keys %v, want b and c", m.size, keys)
	}
}
