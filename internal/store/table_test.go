package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/ringmod/ringmod/internal/store/table"
)

func mustApply(t *testing.T, d *Disk, changes ...table.Change) {
	t.Helper()
	if err := d.Tables().Apply(changes...); err != nil {
		t.Fatal(err)
	}
}

// wantRows scans a table one row at a time, and compares the rows with want, a list of KEY=VALUE
// strings.
func wantRows(t *testing.T, d *Disk, name string, want ...string) {
	t.Helper()
	var got []string
	for from, more := "", true; more; more = from != "" {
		rows, next, err := d.Tables().Scan(name, from, 1)
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range rows {
			got = append(got, row.Key+"="+string(row.Value))
		}
		from = next
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("table %s has %q, want %q", name, got, want)
	}
}

func TestTableRowsAreListedInKeyOrderAfterARestart(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	wantRows(t, d, "new")
	if got, err := d.Tables().Get("new", "a"); err != nil || got[0] != nil {
		t.Errorf("before the first write: got %q, %v", got, err)
	}
	mustApply(t, d, table.Delete("new", "absent"))
	shared := []byte("12345678")
	mustApply(t, d, table.Put("new", "c", shared[:1]), table.Put("new", "a", shared[1:2]), table.Put("new", "b", nil),
		table.Put("new", "d", nil), table.Delete("new", "d"), table.Put("other", "a", shared))
	d.Close()
	d = openTest(t, d.dir)
	wantRows(t, d, "new", "a=2", "b=", "c=1")
	wantRows(t, d, "other", "a=12345678")
	if got, err := d.Tables().Get("new", "a", "b", "d", ""); err != nil || !reflect.DeepEqual(got, [][]byte{{'2'}, {}, nil, nil}) {
		t.Errorf("got %#v, %v", got, err)
	}
	if _, err := os.Stat(filepath.Join(d.dir, "index.db.broken")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the missing table was taken for corruption: %v", err)
	}
}

func TestApplyRejectsAllTableChangesIfOneIsInvalid(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	for _, bad := range []table.Change{
		table.Put("", "k", nil), table.Put(bucketObjects, "k", nil), table.Put("new", "", nil), table.Put("new", strings.Repeat("k", 1<<15+1), nil),
	} {
		if err := d.Tables().Apply(table.Put("new", "good", nil), bad); !errors.Is(err, fs.ErrInvalid) {
			t.Errorf("table %q, key %.10q: got %v, want fs.ErrInvalid", bad.Table, bad.Key, err)
		}
	}
	wantRows(t, d, "new")
}

func TestCorruptTableRowIsTreatedAsAbsent(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	mustApply(t, d, table.Put("new", "b", []byte("2")))
	if err := d.index.submit(&indexWrite{bucket: "new", name: "a", value: []byte("no checksum")}); err != nil {
		t.Fatal(err)
	}
	wantRows(t, d, "new", "b=2")
	if got, err := d.Tables().Get("new", "a"); err != nil || got[0] != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestTableIsEmptyAndUsableAfterTheIndexIsReplaced(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	mustApply(t, d, table.Put("new", "a", []byte("1")))
	f, err := d.index.current()
	if err != nil {
		t.Fatal(err)
	}
	d.index.replace(f, errTree)
	wantRows(t, d, "new")
	mustApply(t, d, table.Put("new", "b", []byte("2")))
	wantRows(t, d, "new", "b=2")
}

func TestFullDiskRefusesTableWritesExceptForAuditFindings(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	d.setStep(func(string) error { return syscall.ENOSPC })
	if err := commit(t, d, "a/@v/v1.0.0.info", "x"); err == nil {
		t.Fatal("the commit succeeded")
	}
	if err := d.Tables().Apply(table.Put("new", "a", nil)); !errors.Is(err, ErrReadOnly) {
		t.Errorf("got %v, want ErrReadOnly", err)
	}
	if err := d.PutFinding(Finding{Name: "a/@v/v1.0.0.info"}); err != nil {
		t.Error(err)
	}
}

func TestStorageFormatOfFirstSeenTimesIsStable(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	if err := d.PutFirsts(First{Version: "m@v1.0.0", Time: 0x0102}); err != nil {
		t.Fatal(err)
	}
	const stored = "\x00\x00\x00\x00\x00\x00\x01\x02"
	wantRows(t, d, "first", "m@v1.0.0="+stored)
	wantRows(t, d, "order", stored+"m@v1.0.0=")
	mustApply(t, d, table.Put("order", "\x00\x00\x00\x00\x00\x00\x00\x01m@v1.0.0", nil))
	if got, _, err := d.Firsts(0, 10); err != nil || len(got) != 1 || got[0].Time != 0x0102 {
		t.Errorf("with a stale row: got %v, %v", got, err)
	}
}
