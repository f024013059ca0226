package bundle

import (
	"context"
	"sync"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// fetchTracker finds out whether a file is present before it requests the file for the first time. A cache hit does
// not show that, because a command reads some files twice, and a request makes the cluster fetch related files.
// Neither does a file's age, because nodes write and replicate files with a delay.
type fetchTracker struct {
	nodes objectGetter

	mu      sync.Mutex
	present map[string]func() bool // by target; each function checks only once
}

func trackFetches(nodes objectGetter) *fetchTracker {
	return &fetchTracker{nodes: nodes, present: map[string]func() bool{}}
}

// Get implements objectGetter.
func (f *fetchTracker) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	if t.Kind == target.Zip { // the node fetches the .info with it
		info, _ := t.Sibling(target.Info) // t is valid
		f.check(ctx, info)
	}
	if t.Kind.Immutable() && t.Kind != target.SumdbTile {
		f.check(ctx, t)
	}
	return f.nodes.Get(ctx, req)
}

// check records whether t is present, unless that is known.
func (f *fetchTracker) check(ctx context.Context, t target.Target) {
	f.mu.Lock()
	present := f.present[t.String()]
	if present == nil {
		present = sync.OnceValue(func() bool { return isPresent(ctx, f.nodes, t) })
		f.present[t.String()] = present
	}
	f.mu.Unlock()
	present()
}

// wasPresent reports whether t was present at its check. It returns true if there was none.
func (f *fetchTracker) wasPresent(t target.Target) bool {
	f.mu.Lock()
	present := f.present[t.String()]
	f.mu.Unlock()
	return present == nil || present()
}

// wasProofPresent is wasPresent for a lookup, which a node has already fetched if it had to verify the go.mod.
func (f *fetchTracker) wasProofPresent(lookup target.Target) bool {
	mod, _ := target.ForVersion(lookup.Module(), target.Mod) // lookup is valid
	return f.wasPresent(lookup) && f.wasPresent(mod)
}

// isPresent reports whether the region or the edge has t, without causing a fetch from upstream.
func isPresent(ctx context.Context, nodes objectGetter, t target.Target) bool {
	if gateway, ok := nodes.(*gatewayclient.Client); ok {
		return gateway.WasStored(ctx, t)
	}
	obj, err := nodes.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.OnlyIfCached})
	if err != nil {
		return false
	}
	defer obj.Body.Close()
	return isOnNode(obj) || obj.Source == cacheapi.Peer
}
