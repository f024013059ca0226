package gateway

import (
	"cmp"
	"container/list"
	"sync"
	"sync/atomic"
)

// memory keeps entries within a bound of bytes. Readers take no lock and set a bit; what has
// not been read since the hand last passed it goes first (SIEVE,
// https://www.usenix.org/conference/nsdi24/presentation/zhang-yazhuo), so one pass over many
// objects does not push out the ones in use.
type memory struct {
	limit int64
	index sync.Map // from names to elements of queue

	mu    sync.Mutex // of changes
	queue list.List  // of *place, the oldest in front
	hand  *list.Element
	bytes int64
}

// place is where the entry of a name is kept.
type slot struct {
	entry atomic.Pointer[entry]
	read  atomic.Bool
	cost  int64 // its share of memory.bytes, guarded by memory.mu
}

func slotOf(elem *list.Element) *slot { return elem.Value.(*slot) } //nolint:errcheck // nothing else is queued

// overhead is what an entry costs beside its body and name: headers, map, queue. 39,000
// .info of 193 bytes took 53.6 MB of heap (heap_inuse).
const overhead = 1152

// newMemory returns a memory of limit bytes; it keeps nothing when limit is
// not positive.
func newMemory(limit int64) *memory { return &memory{limit: max(0, limit)} }

// get returns the entry of name or nil.
func (m *memory) get(name string) *entry {
	elem := m.find(name)
	if elem == nil {
		return nil
	}
	p := slotOf(elem)
	// The load spares readers on other cores a write to the shared line.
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

// takes reports whether an object of size bytes may be kept: one that would
// take more than an eighth of everything may not.
func (m *memory) admits(size int64) bool { return size >= 0 && size+overhead <= m.limit/8 }

func cost(e *entry) int64 {
	return int64(len(e.body)+len(e.target.String())) + overhead + e.filtered.extraCost(e)
}

// put keeps e, if it is small enough, in place of what had its name.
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

// recount updates the cost of the entry of name, after its filtered results have changed.
func (m *memory) recount(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if elem := m.find(name); elem != nil {
		m.charge(slotOf(elem))
	}
}

// charge counts the current cost of p, and evicts entries until the limit holds.
func (m *memory) charge(p *slot) {
	m.bytes -= p.cost
	p.cost = cost(p.entry.Load())
	m.bytes += p.cost
	for m.bytes > m.limit {
		m.evict()
	}
}

// evict takes out the first entry from the hand on, oldest to newest and round
// again, that has not been read since the hand last came by.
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

// drop takes out all entries that match.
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

// used returns how many bytes are kept.
func (m *memory) used() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.bytes
}
