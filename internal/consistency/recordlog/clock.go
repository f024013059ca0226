package recordlog

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// maxSkew is the difference from the cluster's time that a node does not correct.
	maxSkew = time.Minute
	// maxFuture is how far ahead of the cluster's time evidence may be dated.
	maxFuture = 5 * time.Minute
	// readingLife is how long the reading of another node's clock counts.
	readingLife = time.Hour
)

// clock reports the median time of the nodes, so that one slow clock cannot make new versions look
// old. Of two medians it takes the later, which can only delay a version.
type clock struct {
	local func() time.Time

	mu       sync.Mutex
	readings map[string]reading // by node ID
}

type reading struct {
	theirs time.Time
	taken  time.Time // monotonic, so that a step of the local clock has no effect
}

func (c *clock) note(id string, theirs time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readings[id] = reading{theirs, time.Now()}
}

// offset returns the correction of the local clock.
func (c *clock) offset() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.readings, func(_ string, r reading) bool { return time.Since(r.taken) > readingLife })
	now, offsets := c.local(), []time.Duration{0}
	for _, r := range c.readings {
		offsets = append(offsets, r.theirs.Add(time.Since(r.taken)).Sub(now))
	}
	slices.Sort(offsets)
	if median := offsets[len(offsets)/2]; median.Abs() > maxSkew {
		return median
	}
	return 0
}

func (c *clock) now() time.Time { return c.local().Add(c.offset()) }
