package storetest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/store"
)

// Place is the store.Place that stores under test must use. It assigns a name that starts with
// "in/" to the partition given by its last digit; other names have no partition. Copies of an
// object must have identical content (fixed is true), except in partition 7.
func Place(name string) (partition int, fixed bool) {
	if !strings.HasPrefix(name, "in/") {
		return -1, false
	}
	p := int(name[len(name)-1] - '0')
	return p, p != 7
}

type partitionedStore interface {
	store.Store
	Sums(ctx context.Context) ([]store.Sum, error)
	Keys(ctx context.Context, partition int, after store.Key, most int) ([]store.Key, error)
}

// testSums applies random writes and removals, and checks that the partition sums and keys equal
// those of a new store that is given only the resulting objects.
func testSums(t *testing.T, s store.Store) {
	ps, ok := s.(partitionedStore)
	if !ok {
		t.Fatalf("%T has no Sums", s)
	}
	random := rand.New(rand.NewPCG(1, 2))
	model := map[string]string{}
	name := func() string { return fmt.Sprintf("in/%d/%d", random.IntN(5), random.IntN(8)) }
	Put(t, s, "elsewhere/1", "x", "")
	for i := range 300 {
		n := name()
		if random.IntN(3) == 0 {
			delete(model, n)
			if err := s.Remove(n); err != nil {
				t.Fatal(err)
			}
		} else {
			model[n] = fmt.Sprint("data ", random.IntN(3))
			Put(t, s, n, model[n], "h1:x")
		}
		if i%20 == 0 {
			wantSumsAndKeys(t, ps, model)
		}
	}
	wantSumsAndKeys(t, ps, model)
}

func wantSumsAndKeys(t *testing.T, s partitionedStore, model map[string]string) {
	t.Helper()
	reference := OpenDisk(t, store.DiskConfig{Place: Place})
	for name, data := range model {
		if _, fixed := Place(name); !fixed {
			data = "other bytes"
		}
		Put(t, reference, name, data, "")
	}
	for p := range 8 {
		want, got := sumOf(t, reference, p), sumOf(t, s, p)
		if got != want {
			t.Errorf("partition %d: %+v, want %+v", p, got, want)
		}
		if want.Objects > 0 && want.High == 0 {
			t.Errorf("partition %d sums up to %+v", p, want)
		}
		wantKeys, gotKeys := keysOf(t, reference, p), keysOf(t, s, p)
		if !slices.EqualFunc(gotKeys, wantKeys, func(a, b store.Key) bool {
			return a.Hash == b.Hash && a.Name == b.Name && a.Digest == b.Digest && a.Size == b.Size && !a.Used.IsZero()
		}) {
			t.Errorf("partition %d: keys %+v, want %+v", p, gotKeys, wantKeys)
		}
	}
}

func sumOf(t *testing.T, s partitionedStore, p int) store.Sum {
	t.Helper()
	sums, err := s.Sums(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if p >= len(sums) {
		return store.Sum{}
	}
	return sums[p]
}

func keysOf(t *testing.T, s partitionedStore, p int) []store.Key {
	t.Helper()
	keys, err := s.Keys(t.Context(), p, store.Key{}, 1000)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func testKeyPages(t *testing.T, s store.Store) {
	ps, ok := s.(partitionedStore)
	if !ok {
		t.Fatalf("%T has no Keys", s)
	}
	for i := range 50 {
		Put(t, s, fmt.Sprintf("in/%d/%d", i, i%3), "x", "")
	}
	all := keysOf(t, ps, 1)
	var paged []store.Key
	var after store.Key
	for {
		page, err := ps.Keys(t.Context(), 1, after, 4)
		if err != nil || len(page) > 4 {
			t.Fatalf("a page of %d keys, %v", len(page), err)
		}
		if len(page) == 0 {
			break
		}
		paged = append(paged, page...)
		after = page[len(page)-1]
	}
	if len(all) != 17 || !slices.EqualFunc(all, paged, func(a, b store.Key) bool { return a.Name == b.Name }) {
		t.Errorf("%d keys in pages, %d in one call, want 17", len(paged), len(all))
	}
	for i := 1; i < len(all); i++ {
		if all[i-1].Hash >= all[i].Hash {
			t.Errorf("keys out of order at %d", i)
		}
	}
	if keys := keysOf(t, ps, 5); len(keys) > 0 {
		t.Errorf("an empty partition has %d keys", len(keys))
	}
}
