package cluster

import "sync"

// Each request adds its share, in hundredths of a call, to the budgets for retries and hedges. The
// burst is the maximum number of calls that a budget can accumulate.
const (
	retryShare, retryBurst = 10, 50
	hedgeShare, hedgeBurst = 5, 20

	callCost = 100
)

// budget keeps retries and hedges from amplifying overload. Failover from a dead node is charged
// but never denied, because candidates are few and circuit breakers soon exclude dead ones.
type budget struct {
	mu      sync.Mutex
	retries int
	hedges  int
}

func newBudget() *budget {
	return &budget{retries: retryBurst * callCost, hedges: hedgeBurst * callCost}
}

func (b *budget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = min(b.retries+retryShare, retryBurst*callCost)
	b.hedges = min(b.hedges+hedgeShare, hedgeBurst*callCost)
}

// hedge charges for a hedge, which also counts as a retry, and reports whether it is allowed.
func (b *budget) hedge() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.hedges < callCost || b.retries < callCost {
		return false
	}
	b.hedges -= callCost
	b.retries -= callCost
	return true
}

// retry charges for a retry and reports whether it is allowed.
func (b *budget) retry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.retries < callCost {
		return false
	}
	b.retries -= callCost
	return true
}

// spend charges for a failover, which cannot be denied.
func (b *budget) spend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = max(0, b.retries-callCost)
}
