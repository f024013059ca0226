package recordlog

import (
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Now returns the cluster's time, which is the median of the nodes' clocks.
func (l *Log) Now() time.Time { return l.clock.now() }

// MarkUsed notes that a gateway has requested ages. From then on, all nodes observe the tree head regularly.
func (l *Log) MarkUsed() {
	l.receive(nil, true)
	l.active.Open()
}

// Logged returns the time of the first observed tree that contains a checksum record, and that of the
// last one that does not.
func (l *Log) Logged(id int64) (since, notBefore Instant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.set.trees[l.key].date(id)
}

// Zips returns the sightings of each version's zip, including those of purged contents.
func (l *Log) Zips(versions []module.Version) ([]Row, error) {
	return l.sightings.get(sliceutil.Map(versions, content.ZipKey))
}

// Add records sightings of files that a node has accepted. It does not wait until they are stored and sent.
func (l *Log) Add(sightings []Sighting) error { return l.add(evidence{sightings: sightings}) }
