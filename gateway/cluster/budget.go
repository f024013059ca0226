package cluster

import "sync"

// What each request earns, in hundredths of a call, and how many calls may be
// saved up for bad moments.
const (
	retryShare, retryBurst = 10, 50
	hedgeShare, hedgeBurst = 5, 20

	callCost = 100
)

// budget keeps busy nodes from being asked all the more. Each request
// earns a share of a call. Asking another node after one was busy, and
// hedging, must be paid for. Asking another after one was dead costs as
// much but is never denied: candidates are few, and breakers take the dead ones
// away.
type budget struct {
	mu      sync.Mutex
	retries int
	hedges  int
}

func newBudget() *budget {
	return &budget{retries: retryBurst * callCost, hedges: hedgeBurst * callCost}
}

// earn counts a request.
func (b *budget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = min(b.retries+retryShare, retryBurst*callCost)
	b.hedges = min(b.hedges+hedgeShare, hedgeBurst*callCost)
}

// hedge takes what a hedge costs and reports whether it was there.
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

// retry takes what a retry costs and reports whether it was there.
func (b *budget) retry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.retries < callCost {
		return false
	}
	b.retries -= callCost
	return true
}

// spend takes what a retry costs, or what there is of it.
func (b *budget) spend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = max(0, b.retries-callCost)
}
