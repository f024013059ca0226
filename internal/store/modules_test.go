package store

import (
	"context"
	"fmt"
	"slices"
	"testing"
)

func TestModulesVisitsEachModuleOnce(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	var writes []*indexWrite
	for _, name := range []string{
		"a.b/c/@v/v1.0.0.info", "a.b/c/@v/v1.0.0.mod", "a.b/c/@v/v1.1.0.zip", "a.b/c/v2/@v/v2.0.0.zip", "a.b/c-d/@v/v1.0.0.mod", "a.b/@v/v1.0.0.mod",
		"sumdb/sum.test/lookup/a.b/c@v1.0.0", "sumdb/sum.test/tile/8/0/001", "z.b/c/@v/v1.0.0.mod",
	} {
		writes = append(writes, (&record{Entry: Entry{Name: name, Size: 1}}).write())
	}
	if err := d.index.submit(writes...); err != nil {
		t.Fatal(err)
	}
	want := []string{"a.b", "a.b/c-d", "a.b/c", "a.b/c/v2", "z.b/c"}
	var got []string
	if err := d.Modules(t.Context(), func(path string) bool { got = append(got, path); return true }); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := d.Modules(ctx, func(string) bool { return true }); err == nil {
		t.Error("Modules ignored the canceled context")
	}
}

// BenchmarkModules measures listing the module paths in an index of a million objects.
func BenchmarkModules(b *testing.B) {
	d := openTest(b, b.TempDir())
	var writes []*indexWrite
	for i := range 1_000_000 {
		name := fmt.Sprintf("github.com/owner%d/module%d/@v/v1.%d.0.%s", i/600, i/30, i%30/3, [...]string{"info", "mod", "zip"}[i%3])
		writes = append(writes, (&record{Entry: Entry{Name: name, Size: 1}}).write())
	}
	if err := d.index.submit(writes...); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := d.Modules(b.Context(), func(string) bool { return true }); err != nil {
			b.Fatal(err)
		}
	}
}
