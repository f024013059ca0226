package daemon

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/hot"
	"github.com/ringmod/ringmod/node/member"
)

const discoveryPollInterval = 20 * time.Millisecond

// localFirst serves an immutable object from the node in this process if that node has a copy, so
// that the bytes go straight from file to socket. Other requests wait for member discovery, to
// avoid fetching objects that other nodes have. Those requests then go to the cluster, or to the
// local node if localFirst.alone returns true.
type localFirst struct {
	node    *node.Node
	members *member.Membership
	cluster gateway.Cache
}

// Get implements gateway.Cache.
func (l localFirst) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if l.alone() && !l.members.Seeks() {
		return l.node.Get(ctx, req)
	}
	if req.Target.Kind.Immutable() {
		peek := req
		peek.Mode = cacheapi.Peek
		if obj, err := l.node.Get(ctx, peek); err == nil {
			return obj, nil
		}
	}
	for l.members.Seeks() {
		if work.Sleep(ctx, discoveryPollInterval) != nil {
			return nil, ctx.Err()
		}
	}
	if l.alone() {
		return l.node.Get(ctx, req)
	}
	return l.cluster.Get(ctx, req)
}

// alone reports whether this is the only known node, or joining failed and no node is active yet.
func (l localFirst) alone() bool {
	view := l.members.View()
	return len(view.Members()) < 2 || len(view.Current().Regions()) == 0 && l.members.JoinError() != nil
}

// localConns reaches the node in this process directly, and the others over the network.
type localConns struct {
	*conns.Set

	self     string
	node     *node.Node
	hot      *hot.Keys
	services grpc.ClientConnInterface
}

var _ conns.Lanes = localConns{}

// Conn implements fanout.Conns.
func (r localConns) Conn(id string) (grpc.ClientConnInterface, error) {
	if id == r.self {
		return r.services, nil
	}
	return r.Set.Conn(id)
}

// Get implements cluster.Peers. The local node returns its open file instead of a stream.
func (r localConns) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	if id != r.self {
		return r.Set.Get(ctx, id, req, o)
	}
	if o.Resume == nil {
		obj, err := r.node.Get(ctx, req)
		if o.Fanout > 0 && cacheapi.ReasonOf(err) == cacheapi.NotCached {
			r.hot.Lacks(req.Target, o.Fanout)
		}
		return obj, err
	}
	return r.resume(ctx, req, o.Resume)
}

// resume reads the rest of an object from the local node after another node's stream has failed.
func (r localConns) resume(ctx context.Context, req cacheapi.Request, from *wire.Resume) (*cacheapi.Object, error) {
	req.Whole = true
	obj, err := r.node.Get(ctx, req)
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

func (r localConns) Answers(ctx context.Context, id string) bool {
	return id == r.self || r.Set.Answers(ctx, id)
}

func (r localConns) Usable(id string) bool {
	return id == r.self || r.Set.Usable(id)
}
