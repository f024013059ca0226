package cluster

import "sync"

// Each request earns a share, in hundredths of a call, for retries and hedges. The burst is the
// number of calls that can be saved up.
const (
	retryShare, retryBurst = 10, 50
	hedgeShare, hedgeBurst = 5, 20

	callCost = 100
)

// budget keeps retries and hedges from amplifying overload. Each request earns a fraction of a
// call, and a hedge or a retry after a busy node needs a whole one. Failing over from a dead node
// is charged too but never denied, because there are few candidates and breakers soon remove the
// dead ones.
type budget struct {
	mu      sync.Mutex
	retries int
	hedges  int
}

func newBudget() *budget {
	return &budget{retries: retryBurst * callCost, hedges: hedgeBurst * callCost}
}

// earn credits the budget for one request.
func (b *budget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = min(b.retries+retryShare, retryBurst*callCost)
	b.hedges = min(b.hedges+hedgeShare, hedgeBurst*callCost)
}

// hedge reports whether the budget allows a hedge and, if so, charges for it. A hedge also counts
// as a retry.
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

// retry reports whether the budget allows a retry and, if so, charges for it.
func (b *budget) retry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.retries < callCost {
		return false
	}
	b.retries -= callCost
	return true
}

// spend charges for a failover, which cannot be denied. The balance stops at zero.
func (b *budget) spend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = max(0, b.retries-callCost)
}
