package gateway

import (
	"cmp"
	"container/list"
	"sync"
	"sync/atomic"
)

// memory is a size-bounded cache with lock-free reads. It uses SIEVE eviction, so a scan over many
// objects does not evict those in use. See memory.evict and
// https://www.usenix.org/conference/nsdi24/presentation/zhang-yazhuo.
type memory struct {
	limit int64
	index sync.Map // target name to *list.Element in queue

	mu    sync.Mutex // guards the fields below and writes to index
	queue list.List  // *slot values, oldest first
	hand  *list.Element
	bytes int64
}

// slot holds the current entry for one name.
type slot struct {
	entry atomic.Pointer[entry]
	read  atomic.Bool
	cost  int64 // bytes that this slot adds to memory.bytes; guarded by memory.mu
}

func slotOf(elem *list.Element) *slot { return elem.Value.(*slot) } //nolint:errcheck // the queue holds only *slot

// overhead is the cost in bytes of an entry's headers, index and queue element. It was measured
// with 39,000 .info files of 193 bytes, which used 53.6 MB (heap_inuse).
const overhead = 1152

// newMemory returns a cache that holds up to limit bytes, or nothing if limit is not positive.
func newMemory(limit int64) *memory { return &memory{limit: max(0, limit)} }

func (m *memory) get(name string) *entry {
	elem := m.find(name)
	if elem == nil {
		return nil
	}
	p := slotOf(elem)
	// Loading first avoids a write that would invalidate the cache line on other cores.
	if !p.read.Load() {
		p.read.Store(true)
	}
	return p.entry.Load()
}

func (m *memory) find(name string) *list.Element {
	found, _ := m.index.Load(name)
	elem, _ := found.(*list.Element)
	return elem
}

// admits reports whether an object of size bytes is small enough to be cached.
func (m *memory) admits(size int64) bool { return size >= 0 && size+overhead <= m.limit/8 }

func cost(e *entry) int64 {
	return int64(len(e.body)+len(e.target.String())) + overhead + e.filtered.extraCost(e)
}

// put adds e, replacing any entry with the same name. If e is too large to cache, the old entry is
// still removed.
func (m *memory) put(e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	elem := m.find(e.target.String())
	switch {
	case elem != nil && m.admits(int64(len(e.body))):
		slotOf(elem).entry.Store(e)
		m.charge(slotOf(elem))
	case elem != nil:
		m.remove(elem)
	case m.admits(int64(len(e.body))):
		p := new(slot)
		p.entry.Store(e)
		m.index.Store(e.target.String(), m.queue.PushBack(p))
		m.charge(p)
	}
}

// recount updates the cost of the named entry after its filtered copies have changed.
func (m *memory) recount(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if elem := m.find(name); elem != nil {
		m.charge(slotOf(elem))
	}
}

// charge updates the cost of p and evicts entries to stay within the limit. m.mu must be held.
func (m *memory) charge(p *slot) {
	m.bytes -= p.cost
	p.cost = cost(p.entry.Load())
	m.bytes += p.cost
	for m.bytes > m.limit {
		m.evict()
	}
}

// evict moves m.hand from older to newer slots, wrapping around and clearing their read flags, and
// removes the first slot whose flag was already clear. m.mu must be held.
func (m *memory) evict() {
	for {
		elem := cmp.Or(m.hand, m.queue.Front())
		if !slotOf(elem).read.Swap(false) {
			m.hand = elem
			m.remove(elem)
			return
		}
		m.hand = elem.Next()
	}
}

func (m *memory) drop(match func(*entry) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for elem := m.queue.Front(); elem != nil; {
		next := elem.Next()
		if match(slotOf(elem).entry.Load()) {
			m.remove(elem)
		}
		elem = next
	}
}

func (m *memory) remove(elem *list.Element) {
	if m.hand == elem {
		m.hand = elem.Next()
	}
	m.queue.Remove(elem)
	e := slotOf(elem).entry.Load()
	m.bytes -= slotOf(elem).cost
	m.index.Delete(e.target.String())
}

func (m *memory) used() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.bytes
}
