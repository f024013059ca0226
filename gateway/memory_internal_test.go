package gateway

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/target"
)

func testEntry(t testing.TB, i, size int) *entry {
	t.Helper()
	parsed, err := target.Parse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i))
	if err != nil {
		t.Fatal(err)
	}
	return &entry{target: parsed, body: make([]byte, size)}
}

// checkMemory verifies that m's byte count, queue and index are consistent.
func checkMemory(t *testing.T, m *memory) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	var bytes int64
	for elem := m.queue.Front(); elem != nil; elem = elem.Next() {
		e := slotOf(elem).entry.Load()
		bytes += cost(e)
		if m.find(e.target.String()) != elem {
			t.Errorf("%s is queued but cannot be found", e.target)
		}
	}
	found := 0
	m.index.Range(func(any, any) bool { found++; return true })
	if bytes != m.bytes || bytes > m.limit || found != m.queue.Len() {
		t.Errorf("got %d bytes counted, %d stored, limit %d; %d slots queued, %d indexed", m.bytes, bytes, m.limit, m.queue.Len(), found)
	}
}

func TestMemoryStaysWithinItsLimit(t *testing.T) {
	t.Parallel()
	const limit = 1 << 20
	m := newMemory(limit)
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		e := testEntry(t, rnd.IntN(500), rnd.IntN(limit/8))
		if rnd.IntN(3) > 0 {
			m.get(e.target.String())
			continue
		}
		m.put(e)
		if m.used() > limit {
			t.Fatalf("got %d bytes, want at most %d", m.used(), limit)
		}
	}
	checkMemory(t, m)
	if m.used() < limit/2 {
		t.Errorf("got %d bytes, want more of %d used", m.used(), limit)
	}
}

func TestFrequentlyReadEntryIsNotEvictedFromMemoryByNewEntries(t *testing.T) {
	t.Parallel()
	m := newMemory(64 * (1<<10 + overhead))
	hot := testEntry(t, 0, 1<<10)
	m.put(hot)
	for i := range 10_000 {
		if m.get(hot.target.String()) == nil {
			t.Fatalf("the hot entry was evicted in iteration %d", i)
		}
		m.put(testEntry(t, i+1, 1<<10))
	}
	checkMemory(t, m)
}

func TestMemoryPutReplacesTheEntryWithTheSameName(t *testing.T) {
	t.Parallel()
	m := newMemory(1 << 20)
	for _, size := range []int{10, 50_000, 0} {
		e := testEntry(t, 1, size)
		m.put(e)
		if got := m.get(e.target.String()); got != e {
			t.Errorf("size %d: got the old entry", size)
		}
		checkMemory(t, m)
	}
	m.put(testEntry(t, 1, 1<<20))
	if got := m.get(testEntry(t, 1, 0).target.String()); got != nil {
		t.Error("an oversized entry did not remove the previous one")
	}
	checkMemory(t, m)
}

func TestDisabledMemoryStoresNothing(t *testing.T) {
	t.Parallel()
	m := newMemory(-1)
	e := testEntry(t, 1, 0)
	m.put(e)
	if m.get(e.target.String()) != nil || m.used() != 0 {
		t.Error("a disabled cache stored an entry")
	}
}

func TestMemoryStaysConsistentUnderConcurrentUse(t *testing.T) {
	t.Parallel()
	m := newMemory(100 << 10)
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(g), 0))
			for range 3_000 {
				e := testEntry(t, rnd.IntN(200), rnd.IntN(2000))
				if got := m.get(e.target.String()); got != nil && got.target != e.target {
					t.Errorf("got %s for %s", got.target, e.target)
				}
				if rnd.IntN(2) == 0 {
					m.put(e)
				}
			}
		})
	}
	wg.Wait()
	checkMemory(t, m)
}

func TestMemoryDropRemovesOnlyMatchingEntries(t *testing.T) {
	t.Parallel()
	m := newMemory(1 << 20)
	for i := range 20 {
		m.put(testEntry(t, i, 100))
	}
	dropped := map[string]bool{}
	for _, i := range []int{0, 7, 8, 19} {
		dropped[testEntry(t, i, 0).target.String()] = true
	}
	m.drop(func(e *entry) bool { return dropped[e.target.String()] })
	checkMemory(t, m)
	for i := range 20 {
		name := testEntry(t, i, 0).target.String()
		if kept := m.get(name) != nil; kept == dropped[name] {
			t.Errorf("%s is kept: %v", name, kept)
		}
	}
}

func TestFilteredCopiesOfEntriesCountTowardTheMemoryLimit(t *testing.T) {
	t.Parallel()
	const size, limit = 10_000, 100_000
	m := newMemory(limit)
	for i := range 8 {
		e := testEntry(t, i, size)
		e.filtered = new(lastFiltered)
		m.put(e)
		e.filtered.put(filtered{entry: testEntry(t, i, size)})
		m.recount(e.target.String())
		checkMemory(t, m)
	}
	if n := m.queue.Len(); n == 0 || n*2*size > limit {
		t.Errorf("%d entries of %d bytes are kept, with a limit of %d", n, 2*size, limit)
	}
}
