package cluster

import (
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

const (
	fanoutTTL  = time.Minute // of what a node says of a version (cache.proto)
	maxFanouts = 4096
	maxFanout  = ring.MaxReplicas + 3
)

// fanouts are over how many ranks those versions may be read that nodes have called
// hot. The three files of a version share a partition, and what one of them is, the
// others are.
type fanouts struct {
	*lru.Cache[module.Version, hotVersion]
}

type hotVersion struct {
	ranks int
	since time.Time
}

// get returns over how many ranks t may be read; 0: over its replicas.
func (f fanouts) get(t target.Target) int {
	if hot, ok := f.Peek(t.Module()); ok && canSpread(t.Kind) && time.Since(hot.since) <= fanoutTTL {
		return hot.ranks
	}
	return 0
}

// note takes what a node has said of t; 0 ends nothing, as another replica may have
// more to do.
func (f fanouts) record(t target.Target, ranks uint32) {
	if ranks > 0 && canSpread(t.Kind) {
		f.Add(t.Module(), hotVersion{int(min(ranks, maxFanout)), time.Now()})
	}
}

// spreads reports whether objects of that kind may be hot.
func canSpread(k target.Kind) bool { return k == target.Info || k == target.Mod || k == target.Zip }
