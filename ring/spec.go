package ring

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
)

// Limits of a Spec.
const (
	MaxReplicas     = 5
	MaxHomeWeight   = 1000
	maxRegions      = 255
	maxVirtualNodes = 1024
	maxLoadPermille = 4000
	algorithm       = 1
)

// Spec holds the placement parameters. All members of a cluster must use the same values, except
// for Replicas (see [Spec.Agree]). Each member advertises the hash of its spec; a member whose spec
// differs in any other field is visible to the others but owns no partitions.
//
// Start from DefaultSpec: Validate rejects a zero value in every field except HomeWeights.
type Spec struct {
	Algorithm    int // placement algorithm; only 1 exists
	Partitions   int // must equal the constant Partitions
	VirtualNodes int // points on the hash ring for each unit of a member's weight, 1 to 1024
	LoadPermille int // limit on the partitions with rank 0 on one unit of weight, in thousandths of the mean; 1001 to 4000
	Replicas     int // copies in each region, 1 to 5; limited to the nodes present

	// HomeWeights sets each region's relative chance of being a partition's home region, from 0
	// (never, as for a region without internet access) to 1000. Regions that are not in the map
	// have weight 1.
	HomeWeights map[string]int
}

// DefaultSpec returns the default placement parameters, chosen by measurement (see
// TestPlacementMeetsBalanceAndMovementLimits). With equal weights, no node is ranked first for more
// than about 1.16 times the mean number of partitions, and adding a node moves 1.0 to 1.3 times as
// much data as the theoretical minimum.
func DefaultSpec() Spec {
	return Spec{
		Algorithm:    algorithm,
		Partitions:   Partitions,
		VirtualNodes: 128,
		LoadPermille: 1150,
		Replicas:     2,
	}
}

// Validate returns the first error found in s, worded for the operator.
func (s Spec) Validate() error {
	if s.Algorithm != algorithm {
		return fmt.Errorf("unknown placement algorithm %d, this version supports %d", s.Algorithm, algorithm)
	}
	if s.Partitions != Partitions {
		return fmt.Errorf("algorithm %d has %d partitions, not %d", algorithm, Partitions, s.Partitions)
	}
	for _, field := range []struct {
		name          string
		value, lo, hi int
	}{
		{"virtual nodes", s.VirtualNodes, 1, maxVirtualNodes},
		{"load in thousandths", s.LoadPermille, 1001, maxLoadPermille},
		{"replicas", s.Replicas, 1, MaxReplicas},
		{"number of home weights", len(s.HomeWeights), 0, maxRegions},
	} {
		if field.value < field.lo || field.value > field.hi {
			return fmt.Errorf("%s must be between %d and %d, got %d", field.name, field.lo, field.hi, field.value)
		}
	}
	return s.validateHomeWeights()
}

func (s Spec) validateHomeWeights() error {
	for _, region := range slices.Sorted(maps.Keys(s.HomeWeights)) {
		if err := CheckName("region", region, 1, MaxRegionLen); err != nil {
			return fmt.Errorf("home weights: %w", err)
		}
		if w := s.HomeWeights[region]; w < 0 || w > MaxHomeWeight {
			return fmt.Errorf("home weight of region %s must be between 0 and %d, got %d", region, MaxHomeWeight, w)
		}
	}
	return nil
}

// Hash returns a 32-bit fingerprint of s: the XOR of both halves of the xxHash64 of its canonical
// encoding. Barring collisions, only equivalent specs share a hash. A home weight of 1 is the
// default and does not affect the hash.
func (s Spec) Hash() uint32 {
	h := hasher{}.Sum64(s.append(nil))
	return uint32(h>>32) ^ uint32(h)
}

// append appends the canonical encoding of s to b: 0x20, the five int fields as u32, and the home
// weights other than 1, sorted by region, each as a length-prefixed name and a u32 weight.
func (s Spec) append(b []byte) []byte {
	b = append(b, domainSpec)
	for _, n := range []int{s.Algorithm, s.Partitions, s.VirtualNodes, s.LoadPermille, s.Replicas} {
		b = binary.BigEndian.AppendUint32(b, uint32(n))
	}
	for _, region := range slices.Sorted(maps.Keys(s.HomeWeights)) {
		if w := s.HomeWeights[region]; w != 1 {
			b = appendString(b, region)
			b = binary.BigEndian.AppendUint32(b, uint32(w))
		}
	}
	return b
}

func (s Spec) homeWeight(region string) int {
	if w, ok := s.HomeWeights[region]; ok {
		return w
	}
	return 1
}

// ranks returns the number of ranks to compute: the replicas, plus three spares that cache hot
// objects and stand in for replicas that are down.
func (s Spec) ranks() int { return s.Replicas + 3 }
