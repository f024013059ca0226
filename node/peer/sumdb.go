package peer

import (
	"context"
	"io"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
)

// Lookups is the way to the lookups of checksum databases that leads through the
// region and the coordinators, so that a lookup crosses upstream once. It answers
// NotCached where this node is the one to ask the database, by way of Copies, and
// where no other could.
func (p *Peers) Lookups() sumdb.Remote { return lookups{p} }

type lookups struct{ peers *Peers }

// Fetch implements sumdb.Remote.
func (l lookups) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	coordinators := l.peers.Coordinators(t)
	if len(coordinators) > 0 && !coordinators[0].Self {
		if data, ok := l.peers.copyOf(ctx, t); ok {
			return data, nil
		}
	}
	var ids []string
	for _, c := range coordinators {
		if c.Self {
			break
		}
		ids = append(ids, c.ID)
	}
	missing := func(err error) bool { return cache.ReasonOf(err).Missing() }
	data, err := fanout.Any(ctx, ids, fanout.Call[[]byte]{ // no Timeout: the stream has heartbeats
		Final: missing, Logger: l.peers.cfg.Logger,
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) ([]byte, error) {
			return l.forward(ctx, id, t)
		},
	})
	if err == nil || missing(err) {
		return data, err
	}
	return nil, &cache.Error{Reason: cache.NotCached, Text: "no other node could serve " + t.Describe()}
}

// forward sends a lookup to a coordinator with the priority of ctx. When a client begins to wait for a
// prefetch, a second request joins the first one at the coordinator and raises its priority.
func (l lookups) forward(ctx context.Context, id string, t target.Target) ([]byte, error) {
	send := func(ctx context.Context, ahead bool) ([]byte, error) {
		obj, err := l.peers.Coordinate(ctx, id, cache.Request{Target: t, Mode: cache.Coordinate, Hops: 1, Ahead: ahead})
		if err != nil {
			return nil, err
		}
		return readAll(obj, t)
	}
	waiting, end := gate.UntilWanted(ctx)
	defer end()
	if gate.IsAhead(ctx) {
		data, err := send(waiting, true)
		unsupported := cache.ReasonOf(err) == cache.NotCached // by older releases
		if err == nil || gate.IsAhead(ctx) && !unsupported {
			return data, err
		}
	}
	return send(ctx, false)
}

// Copies returns a way to checksum databases that looks for lookups and tiles at
// the other nodes of the region before it takes the way direct. It waits for
// no fill, as proving a record wants many tiles.
func (p *Peers) Copies(direct sumdb.Remote) sumdb.Remote { return copies{p, direct} }

type copies struct {
	peers  *Peers
	direct sumdb.Remote
}

// Fetch implements sumdb.Remote.
func (r copies) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	if t.Kind.Immutable() {
		if data, ok := r.peers.copyOf(ctx, t); ok {
			return data, nil
		}
	}
	return r.direct.Fetch(ctx, t)
}

// copyOf returns what another node of the region has of t.
func (p *Peers) copyOf(ctx context.Context, t target.Target) ([]byte, bool) {
	obj, err := p.Peek(ctx, t)
	if err != nil {
		return nil, false
	}
	data, err := readAll(obj, t)
	return data, err == nil
}

// readAll reads what is not larger than its kind may be; the client verifies it.
func readAll(obj *cache.Object, t target.Target) ([]byte, error) {
	defer obj.Body.Close()
	return io.ReadAll(io.LimitReader(obj.Body, upstream.Limit(t.Kind)))
}
