package pkgpath_test

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

func TestDownloadsAreNeverPathLookups(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]bool{"@v/list": true, "@latest": true, "@v/v1.0.0.info": true, "@v/main.info": true, "@v/v1.0.0.mod": false, "@v/v1.0.0.zip": false} {
		if got := pkgpath.Possible(target.MustParse("example.com/m/" + file)); got != want {
			t.Errorf("%s: got %t, want %t", file, got, want)
		}
	}
}

func TestParentsAreALimitedNumberOfProperPrefixes(t *testing.T) {
	t.Parallel()
	if got := slices.Collect(pkgpath.Parents("example.com/m/dir")); !slices.Equal(got, []string{"example.com/m", "example.com"}) {
		t.Errorf("got %q", got)
	}
	if got := len(slices.Collect(pkgpath.Parents("example.com" + strings.Repeat("/a", 100)))); got != 16 {
		t.Errorf("a long path has %d parents, want 16", got)
	}
}

func TestResolveSelectsTheParentsVersionAsTheGoCommandDoes(t *testing.T) {
	t.Parallel()
	const info = `{"Version":"` + pseudo + `"}`
	for name, tt := range map[string]struct {
		file   string
		parent map[target.Kind]string
		want   []string
	}{
		"latest tag":      {"list", map[target.Kind]string{target.List: "v1.0.0\nv1.1.0\n", target.Latest: info}, []string{"v1.1.0"}},
		"no tags":         {"list", map[target.Kind]string{target.List: "", target.Latest: info}, []string{pseudo}},
		"no list":         {"list", map[target.Kind]string{target.Latest: info}, nil},
		"branch":          {"main.info", map[target.Kind]string{target.List: "v1.0.0\n", target.Query: info}, []string{pseudo}},
		"unknown version": {"v1.2.0.info", map[target.Kind]string{target.List: "v1.0.0\n"}, nil},
	} {
		open := func(_ context.Context, file target.Target) (*cacheapi.Object, error) {
			data, ok := tt.parent[file.Kind]
			if !ok || file.Path != "example.com/m" {
				return nil, fs.ErrNotExist
			}
			return &cacheapi.Object{Size: -1, Body: cacheapi.NewBytesBody([]byte(data))}, nil
		}
		if got := pkgpath.Resolve(t.Context(), target.MustParse("example.com/m/dir/@v/"+tt.file), "example.com/m", open); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestDirectoriesOfAnUnverifiedZipAreForgottenAfterAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var data bytes.Buffer
		w := zip.NewWriter(&data)
		_, err := w.Create("example.com@v1.0.0/dir/a.go")
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		open := func(context.Context, target.Target) (*cacheapi.Object, error) {
			return &cacheapi.Object{Body: io.NopCloser(&data)}, nil // empty after the first read
		}
		var zips pkgpath.Zips
		for i, want := range []bool{true, true, false} {
			if got := zips.HaveDirectory(t.Context(), "example.com/dir", func(string) []string { return []string{"v1.0.0"} }, open); got != want {
				t.Errorf("after %d s: got %t, want %t", 40*i, got, want)
			}
			time.Sleep(40 * time.Second)
		}
	})
}

func TestLookupOfAVersionOrCommitSearchesOnlyThatVersionOfTheParent(t *testing.T) {
	t.Parallel()
	const tag, commit = "v1.0.0", "v1.0.1-0.20260101000000-0123456789ab"
	for file, want := range map[string][]string{
		"@v/list":                  {tag, commit},
		"@latest":                  {tag, commit},
		"@v/main.info":             {commit, tag},
		"@v/0123456.info":          {commit},
		"@v/0123456789abcdef.info": {commit},
		"@v/v1.0.0.info":           {tag},
		"@v/v1.1.0.info":           nil,
		"@v/v1.1.0.mod":            nil,
		"@v/v1.1.0.zip":            nil,
	} {
		if got := pkgpath.Candidates(target.MustParse("example.com/m/dir/"+file), []string{tag, commit, tag}); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}
