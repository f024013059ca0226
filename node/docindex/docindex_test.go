package docindex_test

import (
	"context"
	"io/fs"
	"maps"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/docindex"
	"github.com/ringmod/ringmod/ring"
)

func indexOf(t *testing.T, documents map[string]string) *docindex.Index {
	t.Helper()
	x := &docindex.Index{
		Tables: &tabletest.DB{},
		Names:  func(context.Context) ([]string, error) { return slices.Collect(maps.Keys(documents)), nil },
		Read: func(name string) ([]byte, error) {
			if body, ok := documents[name]; ok {
				return []byte(body), nil
			}
			return nil, fs.ErrNotExist
		},
	}
	if err := x.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	return x
}

func TestSumDependsOnlyOnTheCurrentDocuments(t *testing.T) {
	t.Parallel()
	const list, branch = "a.test/m/@v/list", "a.test/m/@v/main.info"
	p, documents := ring.OfTarget(target.MustParse(list)), map[string]string{list: "v1.0.0", branch: "{}"}
	x := indexOf(t, documents)
	before := x.Sum(p)
	if got := x.In(ring.OfTarget(target.MustParse(branch))); slices.Contains(got, branch) {
		t.Errorf("a query is indexed: %q", got)
	}

	documents[list] = "v1.1.0"
	x.Update(list)
	if got := x.Sum(p); got == before || got != indexOf(t, documents).Sum(p) {
		t.Errorf("after a change, the sum is %d; it was %d", got, before)
	}

	restarted := &docindex.Index{Tables: x.Tables} // it must read no document
	if err := restarted.Load(t.Context()); err != nil || restarted.Sum(p) != x.Sum(p) {
		t.Errorf("after a restart, the sum is %d instead of %d: %v", restarted.Sum(p), x.Sum(p), err)
	}

	delete(documents, list)
	x.Update(list)
	if x.Sum(p) != 0 || len(x.In(p)) != 0 {
		t.Errorf("after the removal, the partition has %q with the sum %d", x.In(p), x.Sum(p))
	}
}
