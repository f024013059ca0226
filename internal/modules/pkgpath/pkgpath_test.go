package pkgpath_test

import (
	"archive/zip"
	"bytes"
	"context"
	"io"
	"io/fs"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

const pseudo = "v1.1.1-0.20260101000000-0123456789ab"

func TestCandidatesAreTheVersionsThatTheGoCommandWouldSearch(t *testing.T) {
	t.Parallel()
	for file, want := range map[string][]string{
		"list":                  {"v1.1.0", "v1.0.0", pseudo},
		"main.info":             {pseudo, "v1.1.0", "v1.0.0"},
		"0123456.info":          {pseudo},
		"0123456789abcdef.info": {pseudo},
		"v1.0.0.info":           {"v1.0.0"},
		"v1.2.0.info":           nil,
	} {
		if got := pkgpath.Candidates(target.MustParse("example.com/m/dir/@v/"+file), []string{"v1.0.0", pseudo, "v1.1.0", "v1.0.0"}); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}

func TestOnlyDirectoriesWithFilesCountAndEachZipIsReadOnce(t *testing.T) {
	t.Parallel()
	var data bytes.Buffer
	w := zip.NewWriter(&data)
	for _, name := range []string{"go.mod", "cmd/x/main.go", "nested/"} {
		if _, err := w.Create("example.com/m@v1.0.0/" + name); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	open := func(_ context.Context, file target.Target) (*cacheapi.Object, error) {
		if file.Path != "example.com/m" {
			return nil, fs.ErrNotExist
		}
		return &cacheapi.Object{Verified: true, Body: io.NopCloser(&data)}, nil // empty after the first read
	}
	var zips pkgpath.Zips
	for dir, want := range map[string]bool{"/cmd": true, "/cmd/x": true, "": false, "/cm": false, "/Cmd": false, "/go.mod": false, "/nested": false, "/v2": false} {
		if got := zips.HaveDirectory(t.Context(), "example.com/m"+dir, func(string) []string { return []string{"v1.0.0"} }, open); got != want {
			t.Errorf("%q: got %v, want %v", dir, got, want)
		}
	}
}
