package route

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// stallTimeout is how long a fetch may make no progress before other regions are searched for a copy.
const stallTimeout = time.Second

// Regions is what a node knows about the regions of a cluster that has several.
type Regions interface {
	// FetchesOwnMisses reports whether this region comes first for its own misses while its route works.
	FetchesOwnMisses() bool
	// IsSourceUnavailable reports whether the source of t is known to fail or to be throttled for t's first coordinator.
	IsSourceUnavailable(t target.Target) bool
	// Peek is like Peers.Peek, but searches all regions.
	Peek(ctx context.Context, t target.Target) (*cacheapi.Object, error)
	// HasCopy reports whether Peek would find a copy, without moving a zip.
	HasCopy(ctx context.Context, t target.Target) bool
	// Compare orders the region of a node and this one by their hash for t, on which all nodes agree. The
	// result is negative if that region comes first, and zero if it is this one or the node is unknown.
	Compare(id string, t target.Target) int
	// AllFixCommits reports whether every node builds a private version's files from the commit in its .info.
	AllFixCommits() bool
	// Proxies returns the hosts of a coordinator's proxies and checksum databases, or nil if they are unknown.
	Proxies(c Coordinator) []string
}

// otherRegions returns nil unless the cluster has other regions.
func (f Failover) otherRegions() Regions {
	if f.Peers == nil {
		return nil
	}
	return f.Peers.Regions()
}

// Regions returns nil unless the cluster has other regions.
func (r *Routes) Regions() Regions { return Failover{Peers: r.Peers}.otherRegions() }

// Fetch describes one attempt to get an immutable object from its source, for OrCopy.
type Fetch struct {
	Target target.Target
	// Run gets the object. It is called again if it was canceled for a copy that then failed.
	Run func(context.Context) error
	// UseCopy reads another node's copy instead, and closes it.
	UseCopy func(*cacheapi.Object) error
	// IsForwarded is set if another node has started the fetch. That node searches for itself, but
	// a client may still join.
	IsForwarded bool
	// Progress, if set, returns a number that changes while the object arrives.
	Progress func() int64
}

// OrCopy runs fetch, but uses another region's copy if the source fails, is throttled or stalls. The search
// costs a round trip and a copy crosses the link, so a fetch from a healthy source causes neither. That includes
// its time in this cluster's own queues. A running fetch is interrupted only while f.IsAwaited.
func (f Failover) OrCopy(ctx context.Context, fetch Fetch) error {
	regions, t := f.otherRegions(), fetch.Target
	if regions == nil {
		return fetch.Run(ctx)
	}
	usedCopy := func() bool {
		obj, err := regions.Peek(ctx, t)
		return err == nil && fetch.UseCopy(obj) == nil
	}
	if fetch.IsForwarded || !regions.IsSourceUnavailable(t) {
		isStalled := watchProgress(queuing.From(ctx), fetch.Progress)
		hasCopy := sync.OnceValue(func() bool { return regions.HasCopy(ctx, t) })
		err := hang.Run(ctx, f.Log, func(ctx context.Context) bool {
			isDelayed := isStalled() || queuing.From(ctx).ThrottledBy() != "" || regions.IsSourceUnavailable(t)
			return isDelayed && f.isAwaited() && hasCopy()
		}, fetch.Run)
		isInterrupted := errors.Is(err, hang.ErrHangs) && ctx.Err() == nil
		reason := cacheapi.ReasonOf(err)
		isCopyBetter := reason == cacheapi.Busy || reason == cacheapi.Mismatch // a rate limit gets little failover, and other regions may use the same mirror
		if isCopyBetter && f.isAwaited() && usedCopy() {
			return nil
		}
		if !isInterrupted {
			return err
		}
		f.count()
	}
	if usedCopy() {
		return nil
	}
	return fetch.Run(ctx)
}

// ReadOrCopy is OrCopy for a function that reads a small file.
func (f Failover) ReadOrCopy(ctx context.Context, t target.Target, read func(context.Context) ([]byte, error)) (data []byte, err error) {
	err = f.OrCopy(ctx, Fetch{
		Target: t,
		Run: func(ctx context.Context) (err error) {
			data, err = read(ctx)
			return err
		},
		UseCopy: func(obj *cacheapi.Object) (err error) {
			data, err = cacheapi.ReadAtMost(obj, nil, upstream.Limit(t.Kind))
			return err
		},
	})
	return data, err
}

// watchProgress returns a function that reports whether progress, which may be nil, has had the same result for
// stallTimeout. The time for which op was queued does not count.
func watchProgress(op *queuing.Op, progress func() int64) (isStalled func() bool) {
	watch, last := op.Stopwatch(), int64(0)
	return func() bool {
		if progress != nil {
			if now := progress(); now != last {
				watch, last = op.Stopwatch(), now
			}
		}
		return watch.Active() >= stallTimeout
	}
}
