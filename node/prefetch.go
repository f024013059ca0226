package node

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
)

// prefetchZipSize is the free space required to prefetch a zip, whose size is not known in advance.
// A zip that could not be stored would have to be fetched again.
const prefetchZipSize = 64 << 20

// prefetch serves a request for which no client is waiting. A hit does not count as a use for
// eviction, and a miss may start a low-priority fill (see package gate).
func (n *Node) prefetch(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if !n.cfg.Readahead {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: "readahead is disabled on this node (--readahead off)"}
	}
	if !req.Target.Kind.Immutable() {
		return n.documents.Get(ctx, req)
	}
	req.Whole = true
	rejected := n.checkPrefetch(req.Target)
	if rejected != nil {
		req.Mode = cacheapi.Peek
	}
	obj, err := n.getImmutable(ctx, req)
	if err != nil && rejected != nil {
		n.cfg.Metrics.Ahead(ctx, req.Target.Kind, rejected)
		return nil, rejected
	}
	return obj, err
}

func (n *Node) checkPrefetch(t target.Target) error {
	if n.files.IsPrivate(t) {
		return fault.NotPrefetchable(t)
	}
	size := int64(0)
	if t.Kind == target.Zip {
		size = prefetchZipSize
	}
	if err := n.cfg.Usage().Spare(size); err != nil {
		return fault.NoPrefetchSpace(err)
	}
	return nil
}
