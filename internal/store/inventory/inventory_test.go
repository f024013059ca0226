package inventory_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/inventory"
)

// newInventory returns an Inventory of a disk that has empty objects with the given names.
func newInventory(t *testing.T, names ...string) *inventory.Inventory {
	t.Helper()
	d, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	for _, name := range names {
		p, err := d.Create(name)
		if err == nil {
			_, err = p.Commit(store.Proof{})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return inventory.New(d)
}

func TestInventoryListsCachedVersionsAndSuggestsSimilarNames(t *testing.T) {
	t.Parallel()
	i := newInventory(
		t, "example.com/!m/@v/v1.0.0.info", "example.com/!m/@v/v1.0.0.zip", "example.com/!m/@v/v1.0.0-rc.1.zip", "example.com/!m/@v/v1.10.0.mod",
		"example.com/!m/@v/v1.2.0.mod", "example.com/!m/v2/@v/v2.0.0.zip", "example.com/mm/@v/v1.0.0.zip",
		"sumdb/sum.test/lookup/example.com/!m@v1.0.0", "sumdb/sum.test/tile/8/0/001",
	)
	for _, row := range []struct{ name, versions, near string }{
		{"example.com/M", "M@v1.0.0-rc.1 M@v1.0.0 M@v1.2.0 M@v1.10.0", "M/v2 mm"},
		{"example.com/M@v1.0.0", "M@v1.0.0", "M@v1.0.0-rc.1 M@v1.10.0 M@v1.2.0 M/v2 mm"},
		{"example.com/M/...", "M@v1.0.0-rc.1 M@v1.0.0 M@v1.2.0 M@v1.10.0 M/v2@v2.0.0", "mm/..."},
		{"example.com/m", "", "M M/v2 mm"},
		{"example.org/x", "", ""},
	} {
		n, err := modname.Parse(row.name)
		if err != nil {
			t.Fatal(err)
		}
		versions, more, err := i.Versions(t.Context(), n)
		if got := strings.ReplaceAll(strings.Join(versions, " "), "example.com/", ""); err != nil || more || got != row.versions {
			t.Errorf("%s: got %q, more: %v, %v, want %q", n, got, more, err, row.versions)
		}
		near, err := i.Near(t.Context(), n)
		var names []string
		for _, similar := range near {
			names = append(names, strings.TrimPrefix(similar.String(), "example.com/"))
		}
		if err != nil || strings.Join(names, " ") != row.near {
			t.Errorf("%s: Near = %q, %v, want %q", n, names, err, row.near)
		}
	}
	described, err := i.Describe(t.Context(), "example.com/M")
	if err != nil || len(described) != 4 || !described["v1.0.0"].Zip || described["v1.2.0"].Zip {
		t.Errorf("Describe = %v, %v", described, err)
	}
	for name, want := range map[string]string{
		"example.com/!m/@v/v1.0.0.zip":   "example.com/M@v1.0.0",
		"example.com/!m/@v/v1.0.0.mod":   "",
		"example.com/!m/@v/v1.0.0.*":     "example.com/M@v1.0.0",
		"example.com/!m/@v/v1.0.0*":      "example.com/M@v1.0.0-rc.1 example.com/M@v1.0.0",
		"sumdb/*":                        "",
		"sumdb/sum.test/tile/8/0/001":    "",
		"example.com/!m/@v/v1.0.0.zip.x": "",
	} {
		begin, prefix := strings.CutSuffix(name, "*")
		if got, _, err := i.Matching(t.Context(), begin, prefix); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, want)
		}
	}
}

func TestVersionsWithPendingWritesAreListed(t *testing.T) {
	t.Parallel()
	i := newInventory(t, "example.com/m/@v/v1.0.0.mod")
	i.Use(func(prefix string) []string {
		if prefix != "example.com/m/@v/" {
			t.Errorf("pending writes were listed with the unexpected prefix %q", prefix)
		}
		return []string{"example.com/m/@v/v1.0.0.info", "example.com/m/@v/v1.1.0.info"}
	})
	versions, more, err := i.Versions(t.Context(), modname.Name{Path: "example.com/m"})
	if want := []string{"example.com/m@v1.0.0", "example.com/m@v1.1.0"}; err != nil || more || !slices.Equal(versions, want) {
		t.Errorf("got %q, more: %v, %v, want %q", versions, more, err, want)
	}
}

func TestMergeRemovesDuplicateVersionsAndTruncatesTheResult(t *testing.T) {
	t.Parallel()
	var one, two []string
	for i := range inventory.Most {
		one, two = append(one, fmt.Sprintf("a.b/c@v1.%d.0", i)), append(two, fmt.Sprintf("a.b/c@v1.%d.0", i+1))
	}
	if got, more := inventory.Merge(one, slices.Clone(one)); len(got) != inventory.Most || more || got[10] != "a.b/c@v1.10.0" {
		t.Errorf("merging a list with itself: %d versions, more: %v, the 11th is %s", len(got), more, got[10])
	}
	if got, more := inventory.Merge(one, two); len(got) != inventory.Most || !more {
		t.Errorf("merging two lists: %d versions, more: %v", len(got), more)
	}
}
