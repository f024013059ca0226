// Package fallback lets a gateway use upstream while no node is reachable.
//
// It stores nothing and verifies no checksums. It also probes upstream for /-/available. Package
// gateway/cluster decides when to fall back and limits the concurrency, and package clusterstate decides
// whether the gateway's purges and private patterns are recent enough.
package fallback

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// mutableTTL is how long a mutable response may be cached if it was fetched without a node.
const mutableTTL = time.Minute

// Cache fetches from upstream when a gateway cannot reach any node. It stores nothing, and
// checks only the format of lists, .info and .mod files. Checksum verification is left to the go
// command, which does it anyway.
type Cache struct {
	Upstream upstream.Source
	Specs    map[string]sumdb.Spec // the checksum databases that are served, by name
	State    clusterState
	Private  *privacy.Modules

	reachable work.Memo[error]
	zips      pkgpath.Zips
}

// clusterState holds the settings received from nodes. *clusterstate.State implements it.
type clusterState interface {
	Known() error
	Archive() bool // whether a node has an archive, which may contain modules that upstream lacks
}

// Get fetches an object from upstream. The caller must close the body.
func (c *Cache) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	resp, err := c.fetch(ctx, req)
	if cacheapi.ReasonOf(err).Absent() && !req.Target.Kind.Sumdb() {
		return nil, c.confirmAbsence(ctx, req.Target, err)
	}
	if err != nil {
		return nil, err
	}
	c.reachable.Set(nil) // a failure is not recorded, because it may concern only one module
	obj := &cacheapi.Object{Size: resp.Size, TTL: mutableTTL, Source: cacheapi.Upstream, Body: resp.Body}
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

var errNoNode = &cacheapi.Error{
	Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: "upstream does not have it, and no node is reachable to look for a stored copy",
}

// confirmAbsence returns the error for a file that upstream lacks, but that the nodes or their archive may have.
func (c *Cache) confirmAbsence(ctx context.Context, t target.Target, missing error) error {
	unarchivedDocument := func() bool { return !t.Kind.Immutable() && !c.State.Archive() }
	if t.Kind == target.Query || unarchivedDocument() {
		// These are not stored files, and tools ask for the lists of many major versions that do not exist.
		e := cacheapi.Details(missing)
		e.Assumed = true
		return e
	}
	open := func(ctx context.Context, file target.Target) (*cacheapi.Object, error) {
		resp, err := c.fetch(ctx, cacheapi.Request{Target: file})
		if err != nil {
			return nil, err
		}
		return &cacheapi.Object{Size: resp.Size, Body: resp.Body}, nil
	}
	selected := func(parent string) []string { return pkgpath.Resolve(ctx, t, parent, open) }
	inParentZip := func() bool { return pkgpath.Possible(t) && c.zips.HaveDirectory(ctx, t.Path, selected, open) }
	path := absence.Gather(inParentZip, func() absence.Answer { return c.isModule(ctx, t, open) })
	return absence.Evidence{Results: []error{missing, errNoNode}, Path: path}.Err()
}

// isModule looks for a version of the path of t in upstream's list, and in the checksum databases,
// which remember a version after upstream has dropped it.
func (c *Cache) isModule(ctx context.Context, t target.Target, open pkgpath.Open) absence.Answer {
	for db := range c.Specs {
		if lookup, err := target.ForLookup(db, t.Module()); err == nil && cacheapi.Discard(open(ctx, lookup)) == nil {
			return absence.Yes
		}
	}
	if t.Kind == target.List {
		return absence.No
	}
	list, _ := target.ForModule(t.Path, target.List)
	obj, err := open(ctx, list)
	versions, err := cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
	return absence.AnswerOf(len(versions) > 0, err == nil || cacheapi.ReasonOf(err).Absent())
}

func (c *Cache) fetch(ctx context.Context, req cacheapi.Request) (*upstream.Response, error) {
	t := req.Target
	if err := c.State.Known(); err != nil && t.Path != "" {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: "no node is reachable, and " + err.Error()}
	}
	if t.Path != "" && c.Private.Contains(t.Path) {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: "the module is private and no node is reachable"}
	}
	if !t.Kind.Sumdb() {
		return c.Upstream.Fetch(ctx, t, upstream.Validators{}, cacheapi.Options{})
	}
	spec, ok := c.Specs[t.DB]
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "checksum database " + t.DB + " is not served by this proxy"}
	}
	return sumdb.Remote{Upstream: c.Upstream, Spec: spec}.Open(ctx, t, cacheapi.Options{})
}

// Throttled inspects the nodes' errors to detect upstream hosts that are rate limiting, so
// that the gateway also backs off from those hosts when it falls back to upstream.
type Throttled struct {
	Nodes gateway.Cache
	Hosts *hostlimit.Hosts
}

// Get implements gateway.Cache.
func (c Throttled) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	obj, err := c.Nodes.Get(ctx, req)
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		c.Hosts.Heed(e)
	}
	return obj, err
}

const (
	probeTimeout  = 3 * time.Second
	probeInterval = 10 * time.Second
)

// Check reports whether upstream responds. It probes upstream unless it has a recent result.
func (c *Cache) Check() error { return c.reachable.Get(probeInterval, c.probe) }

// CanFetch reports whether Get may succeed for a module. After a failed probe, it does not wait for the next.
func (c *Cache) CanFetch(path string) bool {
	if c == nil || c.Private.Contains(path) {
		return false
	}
	if last, _ := c.reachable.Last(); last != nil {
		c.reachable.Refresh(probeInterval, c.probe)
		return false
	}
	return c.Check() == nil
}

// probe checks that upstream responds, by listing the versions of a nonexistent module. A
// refusal such as 403 counts as a failure, because it may apply to all modules.
func (c *Cache) probe() error {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	err := upstream.RequestList(ctx, c.Upstream, egress.PublicProbe, cacheapi.Options{Purpose: purpose.Probe})
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	case cacheapi.ReasonOf(err).Absent(): // "not found" is expected; it is also the result if the upstream list is only "direct", which is not probed
		return nil
	}
	return fmt.Errorf("%s/@v/list: %w", egress.PublicProbe, err)
}
