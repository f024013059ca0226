package archiver

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
)

func TestTableOfUnarchivedFilesFollowsCommitsRemovalsAndExpiredMarks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, dir := &fixture{t: t}, t.TempDir()
		open := func() {
			var err error
			if w.disk, err = store.OpenDisk(store.DiskConfig{Dir: dir, Archive: "file:///archive"}); err != nil {
				t.Fatal(err)
			}
			w.keeper = New(Config{Disk: w.disk, Tables: w.disk.Tables(), Mine: func(target.Target) bool { return false }})
		}
		want := func(names ...string) (entries []store.Entry) {
			t.Helper()
			err := errors.Join(w.keeper.updateUnarchived(t.Context()),
				w.keeper.eachInTable(t.Context(), func(page []store.Entry) error { entries = append(entries, page...); return nil }))
			rows, _, _ := w.disk.Tables().Scan(unarchivedTable, "", 100)
			if err != nil || len(rows) != len(names) || !slices.EqualFunc(entries, names, func(e store.Entry, name string) bool { return e.Name == name }) {
				t.Fatalf("got %v in %d rows, %v, want %q", entries, len(rows), err, names)
			}
			return entries
		}
		const a, b, c = lib + "@v/v1.0.0.zip", lib + "@v/v1.1.0.zip", lib + "@v/v1.2.0.zip"
		open()
		defer func() { w.disk.Close() }()
		w.storeFiles(a, c)
		// The cursor is past all files, so that only the log can find the next one.
		err := errors.Join(w.disk.Archived(want(a, c)[0]), w.disk.Remove(c),
			table.Cursor{DB: w.disk.Tables(), Name: unarchivedTable}.Advance(1, func(string) (int, string, error) { return 1, "z", nil }))
		if err != nil {
			t.Fatal(err)
		}
		w.storeFiles(b)
		want(b)
		w.disk.Close()
		time.Sleep(40 * 24 * time.Hour)
		open()
		want(a, b)
	})
}
