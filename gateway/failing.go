package gateway

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/source/outcomes"
)

const (
	failingWindow     = 8 * time.Minute // spans rare jobs that alternate between gateways, but not the wait of RingmodErrors
	maxFailingModules = 10
)

// failingModules has the modules whose requests have failed recently, so that alerts can tell the problem of one
// module from an outage. The zero value is ready for use.
type failingModules struct {
	mu     sync.Mutex
	recent []failingModule // the oldest first
}

type failingModule struct {
	path string
	at   time.Time
}

// add records the failure of x. A request that names no module counts as one of its own.
func (f *failingModules) add(x *exchange) {
	path := cmp.Or(x.target.Path, x.r.URL.Path)
	f.mu.Lock()
	defer f.mu.Unlock()
	// The go command requests all prefixes of a path. Keep the longest, because the shortest is related to many.
	if i := slices.IndexFunc(f.recent, func(m failingModule) bool { return outcomes.AreRelated(m.path, path) }); i >= 0 {
		path = max(path, f.recent[i].path)
		f.recent = slices.Delete(f.recent, i, i+1)
	}
	if len(f.recent) == maxFailingModules {
		f.recent = slices.Delete(f.recent, 0, 1)
	}
	f.recent = append(f.recent, failingModule{path, time.Now()})
}

// count returns the number of unrelated modules that have failed within failingWindow.
func (f *failingModules) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.recent = slices.DeleteFunc(f.recent, func(m failingModule) bool { return time.Since(m.at) > failingWindow })
	return len(f.recent)
}
