package modfolder

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/target"
)

// fakeStore is an ObjectStore in memory.
type fakeStore struct {
	files  map[string]string
	order  []string                                            // of the listing; sorted if nil
	listed int                                                 // names yielded so far
	onList func(name string) error                             // runs before each name
	onOpen func(context.Context, io.Reader) (io.Reader, error) // replaces each body
}

func (s *fakeStore) Open(ctx context.Context, name string) (_ *archive.Object, err error) {
	text, ok := s.files[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	var body io.Reader = strings.NewReader(text)
	if s.onOpen != nil {
		body, err = s.onOpen(ctx, body)
	}
	return &archive.Object{Info: archive.Info{Name: name, Size: int64(len(text))}, Body: io.NopCloser(body)}, err
}

func (s *fakeStore) List(_ context.Context, prefix, after string) iter.Seq2[archive.Info, error] {
	return func(yield func(archive.Info, error) bool) {
		names := s.order
		if names == nil {
			names = slices.Sorted(maps.Keys(s.files))
		}
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) || name <= after {
				continue
			}
			var err error
			if s.onList != nil {
				err = s.onList(name)
			}
			s.listed++
			if !yield(archive.Info{Name: name, Size: int64(len(s.files[name]))}, err) || err != nil {
				return
			}
		}
	}
}

func zipOf(t testing.TB, version string) string {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	_, err := z.Create(version + "/go.mod")
	if err = errors.Join(err, z.Close()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func versionsIn(t *testing.T, s *fakeStore) (found []string, err error) {
	t.Helper()
	err = OpenBucket(t.Context(), s).Each(t.Context(), func(v Version) error {
		found = append(found, v.Module.String())
		return nil
	}, func(name string, err error) { t.Errorf("%s: %v", name, err) })
	return found, err
}

func TestBucketFindsEachVersionOnceInAnyLayout(t *testing.T) {
	t.Parallel()
	const version = "example.com/A/lib@v1.0.0"
	content := zipOf(t, version)
	for name, files := range map[string]map[string]string{
		"GOPROXY":          {"example.com/!a/lib/@v/v1.0.0.zip": content, "example.com/!a/lib/@v/list": "", "example.com/!a/lib/@latest": ""},
		"Athens on S3":     {"example.com/A/lib/@v/v1.0.0.zip": content, "example.com/A/lib/@v/master.info": "", "example.com/A/lib/@v/master.zip": ""},
		"Athens on MinIO":  {"example.com/A/lib/v1.0.0/source.zip": content, "example.com/A/lib/v1.0.0/go.mod": ""},
		"below a prefix":   {"proxy.internal/go/example.com/A/lib/@v/v1.0.0.zip": content, "proxy.internal/.trash/example.com/m/@v/v1.0.0.zip": ""},
		"one module":       {"@v/v1.0.0.zip": content},
		"within the store": {"lib/@v/v1.0.0.zip": content},
		"split by a branch": {
			"example.com/A/lib/@v/v1.0.0.mod": "", "example.com/A/lib/@v/v1.0.0.next/v2.0.0/go.mod": "", "example.com/A/lib/@v/v1.0.0.zip": content,
		},
	} {
		if got, err := versionsIn(t, &fakeStore{files: files}); err != nil || !slices.Equal(got, []string{version}) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func manyModules(n int) *fakeStore {
	s := &fakeStore{files: map[string]string{}}
	for i := range n {
		s.files[fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i)] = fmt.Sprintf("module example.com/m%d\n", i)
	}
	return s
}

func TestBucketIsVisitedWhileItIsListed(t *testing.T) {
	t.Parallel()
	s, visited := manyModules(10_000), 0
	err := OpenBucket(t.Context(), s).Each(t.Context(), func(Version) error {
		if visited++; s.listed > visited+1 {
			return fmt.Errorf("%d names were listed before version %d", s.listed, visited)
		}
		return nil
	}, func(name string, err error) { t.Errorf("%s: %v", name, err) })
	if err != nil || visited != 10_000 {
		t.Errorf("visited %d versions, %v", visited, err)
	}
}

func TestBrokenListingContinuesOrFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, broken := manyModules(20), errors.New("connection reset")
		sorted := slices.Sorted(maps.Keys(s.files))
		for _, s.order = range [][]string{sorted, slices.Concat(sorted[10:], sorted[:10])} {
			failed := map[string]bool{}
			s.onList = func(name string) error { // once for each name
				defer func() { failed[name] = true }()
				return map[bool]error{false: broken}[failed[name]]
			}
			if got, err := versionsIn(t, s); err != nil || len(got) != 20 {
				t.Errorf("intermittent failures: got %d versions, %v", len(got), err)
			}
		}
		s.order, s.onList = nil, func(name string) error { return map[bool]error{true: broken}[strings.Contains(name, "m5")] }
		if _, err := versionsIn(t, s); !errors.Is(err, broken) {
			t.Errorf("a lasting failure: got %v", err)
		}
	})
}

func TestUnsortedListingDoesNotSeparateAZipFromItsFiles(t *testing.T) {
	t.Parallel()
	const stem = "example.com/m/@v/v1.0.0"
	s := &fakeStore{files: map[string]string{stem + ".zip": zipOf(t, "example.com/m@v1.0.0")}}
	s.order = []string{stem + ".zip", "example.com/n/@v/list", stem + ".info"}
	var got []Version
	err := OpenBucket(t.Context(), s).Each(t.Context(), func(v Version) error { got = append(got, v); return nil }, nil)
	if err != nil || len(got) != 1 || got[0].Info != stem+".info" {
		t.Errorf("got %+v, %v", got, err)
	}
}

type stalledReader struct{ done <-chan struct{} }

func (r stalledReader) Read([]byte) (int, error) {
	<-r.done
	return 0, context.Canceled
}

func TestDownloadResumesAfterABrokenOrStalledConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		text, opened := strings.Repeat("0123456789", 1000), 0
		s := &fakeStore{files: map[string]string{"f": text}}
		s.onOpen = func(ctx context.Context, body io.Reader) (io.Reader, error) {
			opened++
			end := []io.Reader{iotest.ErrReader(io.ErrUnexpectedEOF), stalledReader{ctx.Done()}, strings.NewReader("")}[opened%3]
			return io.MultiReader(io.LimitReader(body, int64(opened)*1000), end), nil
		}
		b := OpenBucket(t.Context(), s)
		if got, err := ReadFile(b, "f", 1<<20); err != nil || string(got) != text {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
		s.onOpen = func(context.Context, io.Reader) (io.Reader, error) { return iotest.ErrReader(io.ErrUnexpectedEOF), nil }
		if _, err := ReadFile(b, "f", 1<<20); !errors.Is(err, ErrUnavailable) || errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("a lasting failure: got %v", err)
		}
		if _, err := ReadFile(b, "missing", 1<<20); err == nil || errors.Is(err, ErrUnavailable) {
			t.Errorf("a missing file: got %v", err)
		}
	})
}

func TestBucketThatServesNoFileEndsTheWalk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, failures := manyModules(1000), 0
		s.onOpen = func(context.Context, io.Reader) (io.Reader, error) { return nil, errors.New("access denied") }
		err := OpenBucket(t.Context(), s).Each(t.Context(), func(Version) error { return nil }, func(string, error) { failures++ })
		if !errors.Is(err, ErrUnavailable) || failures > 20 {
			t.Errorf("got %v after %d failures", err, failures)
		}
	})
}

func TestBucketProvidesTheProofsOfItsStore(t *testing.T) {
	t.Parallel()
	s := &fakeStore{files: map[string]string{
		"go/example.com/m/@v/v1.0.0.zip":            zipOf(t, "example.com/m@v1.0.0"),
		"go/sumdb/sum.example.com/tile/8/0/000.p/3": strings.Repeat("x", 96),
	}}
	b := OpenBucket(t.Context(), s)
	if err := b.Each(t.Context(), func(Version) error { return nil }, nil); err != nil {
		t.Fatal(err)
	}
	tile, err := target.Parse("sumdb/sum.example.com/tile/8/0/000.p/2")
	if got := b.Proof(tile); err != nil || len(got) != 64 {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
}

func FuzzFirstName(f *testing.F) {
	f.Add([]byte(zipOf(f, "example.com/m@v1.0.0")))
	f.Add([]byte("PK\x03\x04"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if name := firstName(data); !bytes.Contains(data, []byte(name)) {
			t.Errorf("got %q", name)
		}
	})
}

func TestDirectoryThatLooksLikeAHostIsNotPartOfTheModulePath(t *testing.T) {
	t.Parallel()
	got, err := versionsIn(t, &fakeStore{files: map[string]string{
		"corp.test/a/@v/v1.0.0.zip":          zipOf(t, "corp.test/a@v1.0.0"),
		"old.2024/corp.test/b/@v/v1.0.0.zip": "", "old.2024/corp.test/b/@v/v1.0.0.mod": "module corp.test/b",
	}})
	if err != nil || !slices.Equal(got, []string{"corp.test/a@v1.0.0", "corp.test/b@v1.0.0"}) {
		t.Errorf("got %q, %v", got, err)
	}
}
