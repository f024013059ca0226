// Package localnode lets a gateway read from the node in its own process, as in 'ringmod serve', without gRPC.
package localnode

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/hotcopy"
)

const discoveryPollInterval = 20 * time.Millisecond

// Cache serves an immutable object from the node in this process if that node has a copy, so
// that the bytes go straight from file to socket. Other requests wait for member discovery, to
// avoid fetching objects that other nodes have. Those requests then go to the cluster, or to the
// local node if Cache.alone returns true.
type Cache struct {
	Node    *node.Node
	Members *member.Membership
	Cluster *cluster.Cluster
	// HasSettings reports whether the gateway knows which tokens and rules to use. It serves nothing until then.
	HasSettings func() bool
}

// Get implements gateway.Cache.
func (l Cache) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if l.alone() && !l.Members.Seeks() {
		return l.Node.Get(ctx, req)
	}
	if req.Target.Kind.Immutable() {
		peek := req
		peek.Mode = cacheapi.Peek
		if obj, err := l.Node.Get(ctx, peek); err == nil {
			return obj, nil
		}
	}
	for l.Members.Seeks() {
		if work.Sleep(ctx, discoveryPollInterval) != nil {
			return nil, ctx.Err()
		}
	}
	if l.alone() {
		return l.Node.Get(ctx, req)
	}
	return l.Cluster.Get(ctx, req)
}

// Reachable returns the number of nodes that requests can use. The local node counts while it
// serves alone, even if it is still joining, unless a failed join leaves the gateway without settings.
func (l Cache) Reachable() int {
	if l.alone() && (l.Members.JoinError() == nil || l.HasSettings()) {
		return 1
	}
	return l.Cluster.Reachable()
}

// alone reports whether this is the only known node, or joining failed and no node is active yet.
func (l Cache) alone() bool {
	view := l.Members.View()
	if len(view.Members()) < 2 {
		return true
	}
	return len(view.Current().Regions()) == 0 && l.Members.JoinError() != nil
}

// Conns reaches the node in this process directly, and the others over the network.
type Conns struct {
	*conns.Set

	Self     string
	Node     *node.Node
	Hot      *hotcopy.Keys
	Services grpc.ClientConnInterface
}

// Conn implements fanout.Conns.
func (r Conns) Conn(id string) (grpc.ClientConnInterface, error) {
	if id == r.Self {
		return r.Services, nil
	}
	return r.Set.Conn(id)
}

// Get implements cluster.Peers. The local node returns its open file instead of a stream.
func (r Conns) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	if id != r.Self {
		return r.Set.Get(ctx, id, req, o)
	}
	if o.Resume == nil {
		obj, err := r.Node.Get(ctx, req)
		if o.Fanout > 0 && cacheapi.ReasonOf(err) == cacheapi.NotCached {
			r.Hot.Lacks(req.Target, o.Fanout)
		}
		return obj, err
	}
	return r.resume(ctx, req, o.Resume)
}

// resume reads the rest of an object from the local node after another node's stream has failed.
func (r Conns) resume(ctx context.Context, req cacheapi.Request, from *wire.Resume) (*cacheapi.Object, error) {
	req.Whole = true
	obj, err := r.Node.Get(ctx, req)
	if err != nil {
		return nil, err
	}
	content, ok := cacheapi.Seekable(obj.Body)
	if ok && obj.SHA256 == from.SHA256 {
		_, err = content.Seek(from.Offset, io.SeekStart)
	} else {
		err = &cacheapi.Error{Reason: cacheapi.NotCached, Text: "this node's replica has different content"}
	}
	if err != nil {
		obj.Body.Close()
		return nil, err
	}
	return obj, nil
}

// Answers implements cluster.Peers.
func (r Conns) Answers(ctx context.Context, id string) bool {
	return id == r.Self || r.Set.Answers(ctx, id)
}

// Usable implements cluster.Peers.
func (r Conns) Usable(id string) bool {
	return id == r.Self || r.Set.Usable(id)
}
