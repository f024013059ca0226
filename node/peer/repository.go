package peer

import (
	"context"
	"errors"
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// repositoryOwners returns the nodes of this region that clone the repository at url in preference to this
// node, best first. t is a file of a module in it.
func (p *Peers) repositoryOwners(url string, t target.Target) (ids []string) {
	for _, node := range p.regionCoordinators(p.cfg.View(), p.cfg.Region, ring.OfModule(url)) {
		if node.ID == p.cfg.Self {
			break
		}
		if p.cfg.Egress.State(node, t) != egress.Failing {
			ids = append(ids, node.ID)
		}
	}
	return ids
}

// FromRepository requests t from the node that clones the repository at url, so that a region needs only one
// clone. handled is false if this node should fetch t itself. refresh is as in cacheapi.Request.
func (p *Peers) FromRepository(ctx context.Context, url string, t target.Target, refresh uint64, o cacheapi.Options) (_ *upstream.Response, handled bool, _ error) {
	req := cacheapi.Request{
		Target: t, Purpose: o.Promoted().Purpose, Mode: cacheapi.Peek, Hops: 1, Refresh: refresh, FromRepository: true, Revalidate: o.Revalidate, VCS: o.VCS,
	}
	for _, id := range p.repositoryOwners(url, t) {
		resp, err := p.receive(ctx, id, req)
		if err == nil || ctx.Err() != nil || cacheapi.ReasonOf(err).Missing() {
			return resp, true, err
		}
		p.cfg.Logger.DebugContext(ctx, "repository request failed", "key", t.String(), "peer", id, "err", err)
		if e, ok := errors.AsType[*cacheapi.Error](err); ok && !e.SourceIsNode && e.Reason != cacheapi.NotCached {
			// The host has failed. This node has its own route and credentials, but must not wait a second
			// time, or add to a rate limit with a clone of its own.
			hostIsSlow := e.Reason == cacheapi.Slow && !e.Unreachable
			return nil, e.Reason == cacheapi.Busy || hostIsSlow || o.VCS.IsEarly, err
		}
	}
	return nil, false, nil
}

var errOlderRelease = errors.New("the node runs a release that does not share its clones")

// receive reads a whole response, so that another node can take over if the sender fails halfway.
func (p *Peers) receive(ctx context.Context, id string, req cacheapi.Request) (*upstream.Response, error) {
	obj, err := p.Coordinate(ctx, id, req)
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	if obj.Source != cacheapi.Upstream {
		return nil, errOlderRelease
	}
	resp, limit := &upstream.Response{Size: obj.Size, Age: obj.Age, Source: "direct", TagMoved: obj.TagMoved}, upstream.Limit(req.Target.Kind)
	if req.Target.Kind != target.Zip || obj.Size <= cacheapi.MaxSmallZip {
		data, err := obj.ReadAll(limit)
		resp.Body = cacheapi.NewBytesBody(data)
		return resp, err
	}
	file, size, err := sysfile.CopyToTemp(io.LimitReader(obj.Body, limit))
	if err != nil {
		return nil, err
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(file, 0, size), file}
	return resp, nil
}
