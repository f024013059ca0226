package bundle

import (
	"context"
	"sync"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// fetchTracker tells the files that a command has caused to be fetched from those that were present before it.
// A cache hit does not show that: the command reads some files twice, and a request makes the cluster fetch related files.
type fetchTracker interface {
	objectGetter
	// wasPresent returns true for a file that has not been requested.
	wasPresent(t target.Target) bool
}

func trackFetches(nodes objectGetter) fetchTracker {
	if gateway, ok := nodes.(*gatewayclient.Client); ok {
		return &gatewayTracker{gateway: gateway, stored: map[string]func() bool{}}
	}
	return &nodeTracker{nodes: nodes, began: time.Now()}
}

// wasProofPresent is wasPresent for a lookup, which a node fetches to verify the go.mod, and may serve without an age.
func wasProofPresent(tracker fetchTracker, lookup target.Target) bool {
	mod, _ := target.ForVersion(lookup.Module(), target.Mod) // the lookup is valid
	return tracker.wasPresent(lookup) && tracker.wasPresent(mod)
}

// nodeTracker uses the age that a node reports for a file, which does not depend on the node's clock being set.
type nodeTracker struct {
	nodes   objectGetter
	began   time.Time
	fetched sync.Map // set of targets, as strings
}

// Get implements objectGetter.
func (n *nodeTracker) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	obj, err := n.nodes.Get(ctx, req)
	if err != nil {
		return nil, err
	}
	isNew := obj.ModTime.After(n.began) && !req.Target.Kind.Sumdb() // nodes write and replicate proofs with a delay
	if isNew || !isOnNode(obj) {
		n.fetched.Store(req.Target.String(), true)
	}
	return obj, nil
}

func (n *nodeTracker) wasPresent(t target.Target) bool {
	_, fetched := n.fetched.Load(t.String())
	return !fetched
}

// gatewayTracker checks for a file before it first requests it, because Last-Modified has only whole seconds,
// and does not say when an edge got the file.
type gatewayTracker struct {
	gateway *gatewayclient.Client

	mu     sync.Mutex
	stored map[string]func() bool // by target; each function checks only once
}

// Get implements objectGetter.
func (g *gatewayTracker) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Target.Kind == target.Zip { // the node fetches the .info with it
		info, _ := req.Target.Sibling(target.Info) // the target is valid
		g.check(ctx, info)
	}
	switch req.Target.Kind {
	case target.Info, target.Mod, target.Zip, target.SumdbLookup:
		g.check(ctx, req.Target)
	default: // not in the summary
	}
	return g.gateway.Get(ctx, req)
}

func (g *gatewayTracker) check(ctx context.Context, t target.Target) {
	g.mu.Lock()
	stored := g.stored[t.String()]
	if stored == nil {
		stored = sync.OnceValue(func() bool { return g.gateway.WasStored(ctx, t) })
		g.stored[t.String()] = stored
	}
	g.mu.Unlock()
	stored()
}

func (g *gatewayTracker) wasPresent(t target.Target) bool {
	g.mu.Lock()
	stored := g.stored[t.String()]
	g.mu.Unlock()
	return stored == nil || stored()
}
