package ring

import (
	"cmp"
	"math/bits"
	"slices"
)

// contender is a member or region that is being ranked for a partition by rendezvous hashing.
type contender struct {
	index  Index  // position in name order; the final tiebreaker
	weight uint64 // 1 or more
	hash   uint64
	cost   uint64 // cost(hash); left at 0 if all contenders have the same weight
}

// contenders returns a contender for each index and reports whether their weights differ. Weights
// must be positive. The slice can be reused for every partition.
func contenders(indexes []Index, weight func(Index) int) (cs []contender, weighted bool) {
	cs = make([]contender, len(indexes))
	for i, index := range indexes {
		cs[i] = contender{index: index, weight: uint64(weight(index))}
		weighted = weighted || cs[i].weight != cs[0].weight
	}
	return cs, weighted
}

// compare orders by ascending cost/weight, then by descending hash, then by index.
// Cross-multiplying cannot overflow, because cost is at most 64<<32 and weight at most
// MaxHomeWeight. Cost falls as hash rises, so if all weights are equal, the order is correct even
// if the costs are not computed.
func (c contender) compare(o contender) int {
	if n := cmp.Compare(c.cost*o.weight, o.cost*c.weight); n != 0 {
		return n
	}
	if n := cmp.Compare(o.hash, c.hash); n != 0 {
		return n
	}
	return cmp.Compare(c.index, o.index)
}

// rendezvous computes each contender's hash and sorts cs. Adding or removing a contender does not
// change the relative order of the others. The probability of coming first is proportional to the
// weight, because cost/weight is exponentially distributed with a rate proportional to the weight.
func rendezvous(cs []contender, weighted bool, hash func(Index) uint64) {
	for i := range cs {
		cs[i].hash = hash(cs[i].index)
		if weighted {
			cs[i].cost = cost(cs[i].hash)
		}
	}
	slices.SortFunc(cs, contender.compare)
}

// cost returns -log2(hash/2^64) in fixed point with 32 fractional bits. It uses only integer
// arithmetic, because floating-point logarithms differ between CPUs.
func cost(hash uint64) uint64 {
	x := hash | 1
	zeros := bits.LeadingZeros64(x)
	mantissa := x << zeros
	log := uint64(63 - zeros)
	for range 32 {
		square, _ := bits.Mul64(mantissa, mantissa)
		bit := square >> 63
		mantissa = square << (1 - bit)
		log = log<<1 | bit
	}
	return 64<<32 - log
}
