package archivetest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ringmod/ringmod/internal/archive"
)

// Run runs the conformance tests for archive.Store. open must return a new, empty store.
func Run(t *testing.T, open func(t *testing.T) archive.Store) {
	t.Helper()
	for name, test := range map[string]func(*testing.T, archive.Store){
		"created files can be read back":        testReadBack,
		"one of many writers wins":              testOneWriterWins,
		"no update is lost":                     testNoUpdateIsLost,
		"List filters by prefix and start name": testList,
		"List returns special characters":       testListSpecialCharacters,
		"removed files are absent":              testRemove,
		"TryCreate passes and leaves no files":  testTryCreate,
		"invalid names are rejected":            testInvalidNames,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open(t))
		})
	}
}

func create(t *testing.T, s archive.Store, name, text string) {
	t.Helper()
	existing, err := s.Create(t.Context(), name, archive.Bytes([]byte(text)))
	if err != nil || existing != nil {
		t.Fatalf("creating %s: got %v, %v", name, existing, err)
	}
}

const module = "example.com/!azure/lib/@v/"

func testReadBack(t *testing.T, s archive.Store) {
	ctx := t.Context()
	if _, err := s.Open(ctx, module+"v1.0.0.zip"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v for an absent file, want fs.ErrNotExist", err)
	}
	large := strings.Repeat("0123456789abcdef", 20<<20/16) // large enough that clients default to a multipart upload
	for name, text := range map[string]string{"v1.0.0.zip": large, "v1.0.0-!r!c1.mod": "module m\n", "v1.0.0.info": "", "v2.0.0+incompatible.mod": "module n\n"} {
		create(t, s, module+name, text)
		file, err := s.Open(ctx, module+name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(file.Body)
		file.Body.Close()
		if err != nil || string(got) != text || file.Size != int64(len(text)) || file.Name != module+name {
			t.Errorf("%s: got %d bytes of %d, %v, want %d", name, len(got), file.Size, err, len(text))
		}
	}
}

func testOneWriterWins(t *testing.T, s archive.Store) {
	for round := range 10 {
		name := fmt.Sprintf("%sv1.0.%d.zip", module, round)
		var wins atomic.Int32
		var won atomic.Pointer[string]
		var writers sync.WaitGroup
		for i := range 20 {
			writers.Go(func() {
				text := strings.Repeat(fmt.Sprintf("writer %2d ", i%10), 5000) // pairs of writers have identical content
				existing, err := s.Create(t.Context(), name, archive.Bytes([]byte(text)))
				if err != nil {
					t.Error(err)
				} else if existing == nil {
					wins.Add(1)
					won.Store(&text)
				} else if existing.Size != int64(len(text)) {
					t.Errorf("the existing file has %d bytes, want %d", existing.Size, len(text))
				}
			})
		}
		writers.Wait()
		if wins.Load() != 1 {
			t.Fatalf("%d writers succeeded, want 1", wins.Load())
		}
		if got, err := archive.Read(t.Context(), s, name, 1<<20); err != nil || string(got) != *won.Load() {
			t.Errorf("the file is not the winner's: %.9s, %v", got, err)
		}
	}
}

func testNoUpdateIsLost(t *testing.T, s archive.Store) {
	name := module + "list"
	var writers sync.WaitGroup
	for i := range 20 {
		writers.Go(func() {
			line := fmt.Appendf(nil, "v1.%d.0\n", i)
			if err := s.Update(t.Context(), name, func(old []byte) []byte {
				if bytes.Contains(old, line) {
					return old
				}
				return append(slices.Clone(old), line...)
			}); err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	got, err := archive.Read(t.Context(), s, name, 1<<20)
	if err != nil || bytes.Count(got, []byte("\n")) != 20 {
		t.Errorf("got %q, %v, want 20 lines", got, err)
	}
	if err := s.Update(t.Context(), module+"none", func([]byte) []byte { return nil }); err != nil {
		t.Error(err)
	}
	if _, err := s.Open(t.Context(), module+"none"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an update without content: got %v, want no file", err)
	}
}

func testList(t *testing.T, s archive.Store) {
	names := []string{
		"example.com/a-b/@v/v1.0.0.mod", "example.com/a.b/@v/v1.0.0.mod", "example.com/a/@latest", "example.com/a/@v/list",
		"example.com/a/@v/v1.0.0.mod", "example.com/a/b/@v/v1.0.0.mod", "example.com/b/@v/v1.0.0.mod", "sumdb/sum.example.com/latest",
	}
	for _, name := range slices.Backward(names) {
		create(t, s, name, "x")
	}
	for _, row := range []struct {
		prefix, after string
		want          []string
	}{
		{"", "", names},
		{"example.com/a/", "", names[2:6]},
		{"example.com/a", "", names[:6]},
		{"example.com/a/@v/", "example.com/a/@v/list", names[4:5]},
		{"", "example.com/a/", names[2:]},
		{"", "example.com/a/@v/v1.0.0.mod", names[5:]},
		{"other.example.com/", "", nil},
	} {
		var got []string
		for info, err := range s.List(t.Context(), row.prefix, row.after) {
			if err != nil || info.Size != 1 {
				t.Fatalf("got %v, %v", info, err)
			}
			got = append(got, info.Name)
		}
		slices.Sort(got)
		if !slices.Equal(got, row.want) {
			t.Errorf("prefix %q, after %q: got %q, want %q", row.prefix, row.after, got, row.want)
		}
	}
	for _, err := range s.List(t.Context(), "", "") {
		if err != nil {
			t.Error(err)
		}
		break // the iterator must support an early exit
	}
}

func testListSpecialCharacters(t *testing.T, s archive.Store) {
	const prefix = "example.com/~!a/@v/v2.0.0+incompatible"
	create(t, s, prefix+".zip", "x")
	var got []string
	for info, err := range s.List(t.Context(), prefix, "") {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, info.Name)
	}
	if !slices.Equal(got, []string{prefix + ".zip"}) {
		t.Errorf("got %q", got)
	}
}

func testRemove(t *testing.T, s archive.Store) {
	for range 2 {
		create(t, s, module+"v1.0.0.mod", "module m\n")
		for range 2 {
			if err := s.Remove(t.Context(), module+"v1.0.0.mod"); err != nil {
				t.Error(err)
			}
		}
		if _, err := s.Open(t.Context(), module+"v1.0.0.mod"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v for a removed file, want fs.ErrNotExist", err)
		}
	}
}

func testTryCreate(t *testing.T, s archive.Store) {
	if err := archive.TryCreate(t.Context(), s); err != nil {
		t.Error(err)
	}
	for info, err := range s.List(t.Context(), "", "") {
		t.Errorf("the probe left %s (%v)", info.Name, err)
	}
}

func testInvalidNames(t *testing.T, s archive.Store) {
	for _, name := range []string{"", ".", "../x", "/etc/x", "a//b", "a/../../b", "a\x00b"} {
		_, openErr := s.Open(t.Context(), name)
		_, createErr := s.Create(t.Context(), name, archive.Bytes(nil))
		updateErr := s.Update(t.Context(), name, func([]byte) []byte { return []byte("x") })
		for _, err := range []error{openErr, createErr, updateErr, s.Remove(t.Context(), name)} {
			if !errors.Is(err, fs.ErrInvalid) {
				t.Errorf("%q: got %v, want fs.ErrInvalid", name, err)
			}
		}
	}
}
