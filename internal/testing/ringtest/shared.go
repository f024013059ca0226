package ringtest

import (
	"fmt"
	"sync"

	"github.com/ringmod/ringmod/ring"
)

// maxViews is the maximum number of cached views. The cache is cleared when it is full.
const maxViews = 512

var (
	viewsMu sync.Mutex
	views   = map[string]func() (*ring.View, error){}
)

// SharedView is ring.NewView with a cache for the whole test binary. The members of a simulated cluster
// all build the same views, which is expensive.
func SharedView(spec ring.Spec, table *ring.Members) (*ring.View, error) {
	key := fmt.Sprintf("%+v %d %+v", spec, table.Seq(), table.All())
	viewsMu.Lock()
	if len(views) >= maxViews {
		clear(views)
	}
	once := views[key]
	if once == nil {
		once = sync.OnceValues(func() (*ring.View, error) { return ring.NewView(spec, table) })
		views[key] = once
	}
	viewsMu.Unlock()
	return once()
}
