package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/store/table/changes"
)

// catchUp returns the names that a reader receives, or "rebuild".
func catchUp(t *testing.T, d *Disk, revision string) (got []string) {
	t.Helper()
	r := changes.Reader{DB: d.Tables(), Name: "test", Revision: revision}
	var pending []string
	if err := r.Pending(t.Context(), func(name string) { pending = append(pending, name) }); errors.Is(err, changes.ErrBehind) {
		pending = []string{"rebuild"}
	}
	err := r.CatchUp(t.Context(),
		func(names []string) error { got = append(got, names...); return nil },
		func() error { got = []string{"rebuild"}; return nil })
	if err != nil || !slices.Equal(got, pending) {
		t.Fatalf("got %.5q, %v, but %.5q were pending", got, err, pending)
	}
	return got
}

func TestReaderReceivesEveryChangeOrRebuilds(t *testing.T) {
	t.Parallel()
	update := func(change func(*bolt.Tx) error) func(*testing.T, string) {
		return func(t *testing.T, index string) { t.Helper(); changeIndex(t, index, change) }
	}
	for name, test := range map[string]struct {
		whileClosed    func(t *testing.T, index string)
		revision, want string
	}{
		"restart":      {want: "[a/2 a/1]"},
		"new revision": {revision: "2", want: "[rebuild]"},
		"write by an older release": {
			whileClosed: update(func(tx *bolt.Tx) error { return tx.Bucket([]byte(bucketObjects)).Delete([]byte("a/2")) }), want: "[rebuild]",
		},
		"lost index": {whileClosed: func(_ *testing.T, index string) { os.Remove(index) }, want: "[rebuild]"},
	} {
		for _, writeFirst := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", writeFirst), func(t *testing.T) {
				t.Parallel()
				d := openTest(t, t.TempDir())
				mustCommit(t, d, "a/1", "x")
				if got := fmt.Sprint(catchUp(t, d, ""), catchUp(t, d, "")); got != "[rebuild] []" {
					t.Fatalf("a new reader got %s", got)
				}
				mustCommit(t, d, "a/2", "x")
				if err := errors.Join(d.Remove("a/1"), d.Remove("a/absent"), d.Close()); err != nil {
					t.Fatal(err)
				}
				if test.whileClosed != nil {
					test.whileClosed(t, filepath.Join(d.dir, "index.db"))
				}
				d = openTest(t, d.dir)
				if writeFirst {
					if err := d.PutDocument("a/@latest", Document{}); err != nil {
						t.Fatal(err)
					}
				}
				if got := fmt.Sprint(catchUp(t, d, test.revision)); got != test.want {
					t.Errorf("got %s, want %s", got, test.want)
				}
			})
		}
	}
}

func TestLogOfChangesIsBoundedAndOnlyAReaderBehindItRebuilds(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	d.cancel() // the search for entries without a file would remove those of this test
	d.running.Wait()
	catchUp(t, d, "")
	for _, n := range []int{1000, 1000, 3000, 1000} {
		names := make([]string, n)
		for i := range names {
			names[i] = fmt.Sprint("a/", i)
		}
		if err := d.AddEntries(names); err != nil {
			t.Fatal(err)
		}
		if n > 1024 {
			names = []string{"rebuild"}
		}
		if got := catchUp(t, d, ""); !slices.Equal(got, names) {
			t.Errorf("after %d changes, the reader got %d names", n, len(got))
		}
		if rows, _, err := d.Tables().Scan(changes.Table, "", 1<<20); err != nil || len(rows) > 1300 {
			t.Errorf("the log has %d rows, %v", len(rows), err)
		}
	}
}
