package gate

import (
	"slices"
	"sync"

	"github.com/ringmod/ringmod/internal/work/queuing"
)

// Backlog limits the number of unfinished operations, and so the memory that waiting uses. When it is full,
// the client with the most operations loses its newest one. Any other client can therefore still start one.
type Backlog struct {
	Limit   int
	Refusal error // the cause with which an operation is canceled

	mu       sync.Mutex
	size     int
	byClient map[queuing.Client][]*queuing.Op // oldest first
}

// Add counts a shared operation until remove is called. It may cancel that operation or another.
func (b *Backlog) Add(op *queuing.Op) (remove func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byClient == nil {
		b.byClient = make(map[queuing.Client][]*queuing.Op)
	}
	b.byClient[op.Client()] = append(b.byClient[op.Client()], op)
	if b.size++; b.size > b.Limit {
		longest := b.byClient[op.Client()]
		for _, ops := range b.byClient {
			if len(ops) > len(longest) {
				longest = ops
			}
		}
		refused := longest[len(longest)-1]
		b.remove(refused)
		refused.Cancel(b.Refusal)
	}
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.remove(op)
	}
}

// remove does nothing if op has been refused. b.mu must be held.
func (b *Backlog) remove(op *queuing.Op) {
	ops := b.byClient[op.Client()]
	i := slices.Index(ops, op)
	if i < 0 {
		return
	}
	b.size--
	if b.byClient[op.Client()] = slices.Delete(ops, i, i+1); len(ops) == 1 {
		delete(b.byClient, op.Client())
	}
}
