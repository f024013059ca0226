package bundle

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// guardedGetter reads only cached copies of the modules that its guard refuses.
type guardedGetter struct {
	nodes objectGetter
	guard admincmd.PrivateGuard
}

// Get implements objectGetter.
func (g guardedGetter) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	refusal := g.guard(req.Target.Path)
	if refusal == nil {
		return g.nodes.Get(ctx, req)
	}
	req.Mode = cacheapi.OnlyIfCached
	obj, err := g.nodes.Get(ctx, req)
	if cacheapi.ReasonOf(err) == cacheapi.NotCached {
		return nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: refusal.Error()}
	}
	return obj, err
}

func (x *Exporter) nodesUp() []string {
	return peersync.IDs(peersync.Nearest(x.members.View(), "", x.peers.Usable))
}

// privatePatterns returns the patterns of all nodes, because a node marks only the modules that match its own.
func (x *Exporter) privatePatterns(ctx context.Context) (all privacy.Patterns, err error) {
	err = errors.New("no responding node knows which modules are private: start the other nodes, or use --with-private")
	for _, r := range fanout.All(ctx, x.nodesUp(), fanout.Call[*ringmodv1.WatchViewResponse]{
		Conns: x.peers, Timeout: x.Timeout,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.WatchViewResponse, error) {
			return wire.GetView(ctx, conn)
		},
	}) {
		all += privacy.Patterns("," + r.Value.GetPrivate() + "," + r.Value.GetLearnedPrivate())
		if r.Err == nil && (!r.Value.GetUninformed() || r.Value.GetPrivate() != "") {
			err = nil
		}
	}
	return all, err
}
