package vulnfeed_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
)

func dirOf(t *testing.T, files fstest.MapFS) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, files))
	return vulndbtest.FileURL(dir)
}

func TestDirectoryThatLacksAListedRecordFails(t *testing.T) {
	t.Parallel()
	for _, suffix := range []string{"", ".gz"} {
		files := database(t, suffix, day(1), dated("GO-1", 1), dated("GO-2", 1))
		delete(files, "ID/GO-2.json"+suffix)
		nested := fstest.MapFS{}
		for name, f := range files {
			nested["mirror/"+name] = f
		}
		for _, fsys := range []fstest.MapFS{files, nested, {"all.zip": {Data: zipOf(t, "", files)}}} {
			follow(t, vulnfeed.Config{}, dirOf(t, fsys)).fetchFails(t)
		}
	}
}

func TestStaleZipGivesWayToTheFilesBesideIt(t *testing.T) {
	t.Parallel()
	for _, complete := range []bool{true, false} {
		files := database(t, "", day(2), dated("GO-1", 1), dated("GO-2", 2))
		files["vulndb.zip"] = &fstest.MapFile{Data: zipOf(t, "", database(t, "", day(1), dated("GO-1", 1)))}
		if !complete {
			delete(files, "ID/GO-2.json")
		}
		server := httptest.NewServer(http.FileServerFS(files))
		t.Cleanup(server.Close)
		for _, source := range []string{server.URL, dirOf(t, files)} {
			f := follow(t, vulnfeed.Config{}, source)
			if !complete {
				f.fetchFails(t)
			} else if must(t, f.fetch(t, "GO-1", "GO-2")); len(f.current.Gaps()) > 0 {
				t.Errorf("%s: got gaps %v", source, f.current.Gaps())
			}
		}
	}
}

func TestFilesThatMayHaveRecordsAreReadOrCounted(t *testing.T) {
	t.Parallel()
	doc := record("GO-2").JSON()
	for name, tt := range map[string]struct {
		data    string
		skipped int
	}{
		"renovate.json":     {`{"extends": []}`, 0},
		"authors.json":      {`["a"]`, 0},
		"mkdocs.yml":        {"id: docs", 0},
		"README.md":         {string(doc), 0},
		".github/a.json":    {"{", 0},
		"a/testdata/a.json": {"{", 0},
		"ID/GO-2.json":      {`{"error": "not found"}`, 1},
		"list.json":         {"[" + string(doc) + "]", 1},
		"response.json":     {`{"vulns": [` + string(doc) + "]}", 1},
		"no-id.json":        {`{"affected": []}`, 1},
		"golang.json":       {strings.Replace(string(doc), `"Go"`, `"Golang"`, 1), 1},
		"all.jsonl":         {string(doc), 1},
		"GO-2.yaml":         {"id: GO-2\naffected:\n- package:\n    ecosystem: Go\n", 1},
		"all.tar.gz":        {"", 1},
	} {
		files := fstest.MapFS{"GO-1.json": {Data: dated("GO-1", 1).JSON()}, name: {Data: []byte(tt.data)}}
		for _, fsys := range []fstest.MapFS{files, {"all.zip": {Data: zipOf(t, "", files)}}} {
			f := follow(t, vulnfeed.Config{}, dirOf(t, fsys))
			must(t, f.fetch(t, "GO-1"))
			if got := f.current.Meta().Skipped; got != tt.skipped {
				t.Errorf("%s: skipped %d, want %d", name, got, tt.skipped)
			}
		}
	}
}
