package vulnfeed_test

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
)

// database returns the files that govulncheck reads. With the suffix ".gz", they are compressed.
func database(t testing.TB, suffix string, modified time.Time, records ...vulndbtest.Record) fstest.MapFS {
	t.Helper()
	files := fstest.MapFS{}
	add := func(name string, value any) {
		data, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		if suffix == ".gz" {
			var buf bytes.Buffer
			z := gzip.NewWriter(&buf)
			_, _ = z.Write(data)
			_ = z.Close()
			data = buf.Bytes()
		}
		files[name+".json"+suffix] = &fstest.MapFile{Data: data}
	}
	for _, r := range records {
		add("ID/"+r.ID, json.RawMessage(r.JSON()))
	}
	add("index/db", map[string]any{"modified": modified})
	add("index/modules", []map[string]any{{"path": "example.com/m", "vulns": records}})
	return files
}

func zipOf(t testing.TB, root string, files fstest.MapFS) []byte {
	t.Helper()
	moved := fstest.MapFS{}
	for name, f := range files {
		moved[root+name] = f
	}
	var buf bytes.Buffer
	z := zip.NewWriter(&buf)
	if z.AddFS(moved) != nil || z.Close() != nil {
		t.Fatal("cannot create the zip")
	}
	return buf.Bytes()
}

func TestStaticMirrorIsReadCompletelyAndIncrementally(t *testing.T) {
	t.Parallel()
	for _, suffix := range []string{"", ".gz"} {
		var (
			files     atomic.Value
			downloads atomic.Int64
		)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/ID/") {
				downloads.Add(1)
			}
			fsys, _ := files.Load().(fstest.MapFS)
			http.FileServerFS(fsys).ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		f := follow(t, vulnfeed.Config{}, server.URL)
		files.Store(database(t, suffix, day(1), dated("GO-1", 1), dated("GO-2", 1), dated("GO-3", 1)))
		must(t, f.fetch(t, "GO-1", "GO-2", "GO-3"))
		files.Store(database(t, suffix, day(2), dated("GO-1", 1), dated("GO-2", 2), dated("GO-4", 2)))
		must(t, f.fetch(t, "GO-1", "GO-2", "GO-4"))
		digest := f.current.Meta().Digest
		must(t, f.fetch(t, "GO-1", "GO-2", "GO-4"))
		if n := downloads.Load(); n != 5 || f.current.Meta().Digest != digest {
			t.Errorf("%q: %d records were requested, want 5 and an unchanged digest", suffix, n)
		}
		partial := database(t, suffix, day(3), dated("GO-5", 3), dated("GO-6", 3))
		delete(partial, "ID/GO-6.json"+suffix)
		files.Store(partial)
		f.fetchFails(t, "GO-1", "GO-2", "GO-4")
		files.Store(database(t, suffix, day(3), dated("../GO-7", 3)))
		f.fetchFails(t, "GO-1", "GO-2", "GO-4")
	}
}

func TestZipIsASourceAsAFileAndAsAURL(t *testing.T) {
	t.Parallel()
	files := database(t, "", day(2), dated("GO-1", 1), dated("GO-2", 2))
	partial := database(t, "", day(3), dated("GO-3", 3), dated("GO-4", 3))
	delete(partial, "ID/GO-4.json")
	for _, data := range [][]byte{zipOf(t, "", files), zipOf(t, "vulndb/", files), vulndbtest.Zip("", dated("GO-1", 1), dated("GO-2", 2))} {
		name := filepath.Join(t.TempDir(), "vulndb.zip")
		server := httptest.NewServer(http.FileServer(http.Dir(filepath.Dir(name))))
		t.Cleanup(server.Close)
		write := func(data []byte, n int) {
			must(t, os.WriteFile(name, data, 0o600))
			must(t, os.Chtimes(name, day(n), day(n)))
		}
		for _, source := range []string{vulndbtest.FileURL(name), server.URL + "/vulndb.zip"} {
			write(data, 1)
			f := follow(t, vulnfeed.Config{}, source)
			must(t, f.fetch(t, "GO-1", "GO-2"))
			must(t, f.fetch(t, "GO-1", "GO-2"))
			if m := f.current.Meta(); !m.Modified.Equal(day(2)) || m.Skipped > 0 {
				t.Errorf("%s: got %+v", source, m)
			}
			write(data[:len(data)/2], 2)
			f.fetchFails(t, "GO-1", "GO-2")
			write(zipOf(t, "", partial), 3)
			f.fetchFails(t, "GO-1", "GO-2")
		}
	}
}

func TestDirectoryMayHaveCompressedRecords(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, database(t, ".gz", day(5), dated("GO-1", 1), dated("GO-2", 1))))
	vulndbtest.Write(t, filepath.Join(dir, "ID"), dated("GO-1", 1))
	f := follow(t, vulnfeed.Config{}, vulndbtest.FileURL(dir))
	must(t, f.fetch(t, "GO-1", "GO-2"))
	if m := f.current.Meta(); !m.Modified.Equal(day(5)) || m.Skipped > 0 {
		t.Errorf("got %+v", m)
	}
}

func TestAnotherURLReplacesANewerDatabase(t *testing.T) {
	t.Parallel()
	before := follow(t, vulnfeed.Config{}, vulndbtest.NewServer(t, day(5), record("GO-5")).URL)
	must(t, before.fetch(t, "GO-5"))
	server := vulndbtest.NewServer(t, day(1), record("GO-1"))
	server.Fail()
	f := follow(t, vulnfeed.Config{}, server.URL)
	f.current = before.current
	if f.fetchFails(t, "GO-5"); len(f.current.Gaps()) != 1 {
		t.Errorf("got gaps %v before the new source was read", f.current.Gaps())
	}
	server.Set(day(1), record("GO-1"))
	must(t, f.fetch(t, "GO-1"))
	if m := f.current.Meta(); !m.Modified.Equal(day(1)) || len(f.current.Gaps()) > 0 {
		t.Errorf("got %+v and gaps %v", m, f.current.Gaps())
	}
}

func TestRemoteSourceIsAGapOnlyAfterADayOfFailures(t *testing.T) {
	t.Parallel()
	server := vulndbtest.NewServer(t, day(1), record("GO-1"))
	f := follow(t, vulnfeed.Config{}, server.URL)
	must(t, f.fetch(t, "GO-1"))
	server.Fail()
	for gaps, age := range []time.Duration{23 * time.Hour, 25 * time.Hour} {
		f.current = f.current.WithChecked(time.Now().Add(-age))
		if f.fetchFails(t, "GO-1"); len(f.current.Gaps()) != gaps {
			t.Errorf("after %v: got gaps %v", age, f.current.Gaps())
		}
	}
	server.Set(day(1), record("GO-1"))
	if must(t, f.fetch(t, "GO-1")); len(f.current.Gaps()) > 0 {
		t.Errorf("got gaps %v after the source has recovered", f.current.Gaps())
	}
}

func FuzzIndexInAZip(f *testing.F) {
	files := database(f, "", day(1), dated("GO-1", 1))
	f.Add(files["index/db.json"].Data, files["index/modules.json"].Data)
	f.Fuzz(func(t *testing.T, db, modules []byte) {
		name := filepath.Join(t.TempDir(), "vulndb.zip")
		changed := fstest.MapFS{"ID/GO-1.json": files["ID/GO-1.json"], "index/db.json": {Data: db}, "index/modules.json": {Data: modules}}
		must(t, os.WriteFile(name, zipOf(t, "", changed), 0o600))
		if s, err := follow(t, vulnfeed.Config{}, strings.ReplaceAll(vulndbtest.FileURL(name), "#", "%23")).Fetch(t.Context(), nil, vulnfeed.Plan{}); (s == nil) == (err == nil) {
			t.Errorf("got snapshot %v and error %v", s != nil, err)
		}
	})
}

func TestDirectoryThatAnotherClusterReadIsReadAgain(t *testing.T) {
	t.Parallel()
	f := follow(t, vulnfeed.Config{}, vulndbtest.FileURL(vulndbtest.Dir(t, record("GO-1"))))
	must(t, f.fetch(t, "GO-1"))
	imported, err := f.Import(f.current, nil)
	must(t, err)
	if f.Pending(f.current, vulnfeed.Plan{}) || !f.Pending(imported, vulnfeed.Plan{}) {
		t.Error("the directory must be pending only after the import")
	}
}
