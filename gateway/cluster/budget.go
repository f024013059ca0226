package cluster

import "sync"

// Each request adds retryShare and hedgeShare, in hundredths of a call, to the retry and hedge
// budgets. The budgets hold at most retryBurst and hedgeBurst calls, respectively.
const (
	retryShare, retryBurst = 10, 50
	hedgeShare, hedgeBurst = 5, 20

	callCost = 100
)

// budget keeps retries and hedges from amplifying overload. Failover from a dead node is charged
// but never denied, because there are few nodes to try and circuit breakers soon exclude dead ones.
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

// hedge reports whether a hedge is allowed and, if so, charges both budgets for it.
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

// retry reports whether a retry is allowed and, if so, charges the retry budget for it.
func (b *budget) retry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.retries < callCost {
		return false
	}
	b.retries -= callCost
	return true
}

// spend charges the retry budget for a failover, which cannot be denied.
func (b *budget) spend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = max(0, b.retries-callCost)
}
