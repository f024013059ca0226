package daemon

import (
	"bytes"
	"context"
	"io"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
)

// lastResortTTL is how long a mutable response may be cached if it was fetched without a node.
const lastResortTTL = time.Minute

// noNodeRetryAfter is the Retry-After delay for requests that need a node while none is reachable.
const noNodeRetryAfter = 3 * time.Second

// lastResort fetches from upstream when a gateway cannot reach any node. It stores nothing, and
// checks only the format of lists, .info and .mod files. Checksum verification is left to the go
// command, which does it anyway.
type lastResort struct {
	upstream Upstream
	specs    map[string]sumdb.Spec // the checksum databases that are served, by name
	state    clusterState
	private  *privacy.Modules
	probe    upstreamProbe
}

// clusterState holds the settings received from nodes. *clusterstate.State implements it.
type clusterState interface {
	Known() error
	Archive() bool // whether a node has an archive, which may contain modules that upstream lacks
}

func (b *base) newLastResort() *lastResort {
	if b.upstream.Offline() {
		return nil
	}
	specs := make(map[string]sumdb.Spec)
	for _, spec := range b.specs() {
		specs[spec.Name] = spec
	}
	return &lastResort{upstream: b.upstream, specs: specs, state: guardedState{b.state, &b.lockout}, private: b.private}
}

// Get fetches an object from upstream. The caller must close the body.
func (l *lastResort) Get(ctx context.Context, req cache.Request) (*cache.Object, error) {
	resp, err := l.fetch(ctx, req)
	if cache.ReasonOf(err).Absent() && !req.Target.Kind.Sumdb() && req.Target.Kind != target.Query && l.state.Archive() {
		return nil, &cache.Error{
			Reason:     cache.Busy,
			RetryAfter: noNodeRetryAfter,
			Text:       "upstream does not have it, and no node is reachable to read the archive",
		}
	}
	if err != nil {
		return nil, err
	}
	l.probe.responded()
	obj := &cache.Object{Size: resp.Size, TTL: lastResortTTL, Source: cache.Upstream, Body: resp.Body}
	if req.Target.Kind == target.Zip || req.Target.Kind.Sumdb() {
		return obj, nil
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body) // the upstream client limits the size
	if err == nil {
		err = verify.Form(req.Target, data)
	}
	if err != nil {
		return nil, err
	}
	obj.Size, obj.Body = int64(len(data)), io.NopCloser(bytes.NewReader(data))
	return obj, nil
}

func (l *lastResort) fetch(ctx context.Context, req cache.Request) (*upstream.Response, error) {
	t := req.Target
	if err := l.state.Known(); err != nil && t.Path != "" {
		return nil, &cache.Error{Reason: cache.Busy, RetryAfter: noNodeRetryAfter, Text: "no node is reachable, and " + err.Error()}
	}
	if t.Path != "" && l.private.Contains(t.Path) {
		return nil, &cache.Error{Reason: cache.Busy, RetryAfter: noNodeRetryAfter, Text: "the module is private and no node is reachable"}
	}
	if !t.Kind.Sumdb() {
		return l.upstream.Fetch(ctx, t, upstream.Validators{})
	}
	spec, ok := l.specs[t.DB]
	if !ok {
		return nil, &cache.Error{Reason: cache.NotCached, Text: "checksum database " + t.DB + " is not served by this proxy"}
	}
	return remoteDatabase{l.upstream, spec}.fetch(ctx, t)
}
