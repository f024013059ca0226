package node

import (
	"context"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/store"
)

// largeZip is the room that a zip must find before upstream is asked for it: what turns out not to
// fit would have to be asked for again.
const prefetchZipSize = 64 << 20

// ahead answers a request that no client waits for: what is held without a use of it, and what is
// not by a fill that comes after all that clients wait for (package gate). It never asks for
// what is private.
func (n *Node) prefetch(ctx context.Context, req cache.Request) (*cache.Object, error) {
	if !n.cfg.Readahead {
		return nil, &cache.Error{Reason: cache.Busy, Text: "readahead is disabled on this node (--readahead off)"}
	}
	req.Whole = true
	rejected := n.checkPrefetch(req.Target)
	if rejected != nil {
		req.Mode = cache.Peek
	}
	obj, err := n.getImmutable(store.Unused(ctx), req)
	if err != nil && rejected != nil {
		n.cfg.Metrics.Ahead(ctx, req.Target.Kind, rejected)
		return nil, rejected
	}
	return obj, err
}

// spares tells why t is not fetched before a client wants it; nil: it may be.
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
