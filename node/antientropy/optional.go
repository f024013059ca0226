package antientropy

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/ring"
)

const maxOptionalWants = 1 << 15

// optionalWants are the missing objects that were not used recently. No join waits for them, and
// they never cause an eviction.
type optionalWants struct {
	hasRoom bool // if not, none is wanted
	wants   map[wantKey]*want
	open    map[ring.Partition]int // their number, including those that are left to a later round
}

func newOptionalWants(hasRoom bool) optionalWants {
	return optionalWants{hasRoom, map[wantKey]*want{}, map[ring.Partition]int{}}
}

func (r *round) addOptional(w *want) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.optional.hasRoom || r.optional.wants[w.wantKey] != nil {
		return
	}
	r.optional.open[w.partition]++
	if len(r.optional.wants) < maxOptionalWants && !r.mem.inBackoff(w.hash) {
		r.optional.wants[w.wantKey] = w
	}
}

// pullOptional pulls optional objects, one at a time, until the next round is due.
func (r *round) pullOptional(ctx context.Context) {
	limit := r.cfg.Period
	if r.incomplete { // the next round has more urgent work
		limit /= 10
	}
	start := time.Now()
	r.pullWhile(ctx, inPullOrder(r.optional.wants), 1, func(w *want) bool {
		roundDue := time.Since(start) > limit || len(r.wake) > 0 || r.partnerReturned()
		return !roundDue && r.canPull(ctx, w) && r.cfg.HasSpareRoom()
	})
}
