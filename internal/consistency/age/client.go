package age

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// New evidence can make a version older, which matters most if it is younger than youngAge.
	youngAge = 35 * 24 * time.Hour
	youngTTL = 5 * time.Second // until a cached age is rechecked, if it is young, unknown or lacks a checksum record
	oldTTL   = 5 * time.Minute // until any other age is rechecked, in the background
	// staleWait is how long a request waits for a refresh before it uses expired results.
	staleWait   = time.Second
	nodeTimeout = 2*pendingAfter + time.Second
	// maxFailedNodes is the number of nodes that may report a failure before it is final.
	maxFailedNodes = 2
)

// ClientConfig configures a [Client].
type ClientConfig struct {
	// Nodes returns the IDs of the usable nodes, starting with those that store t.
	Nodes     func(t target.Target) []string
	Conns     fanout.Conns
	Private   *privacy.Modules
	CheckNode privacy.NodeCheck // for requests that may fetch a zip
	Logger    *slog.Logger      // may be nil
}

// Client implements [policy.Ages] on a gateway.
type Client struct {
	cfg ClientConfig
	// results has the last result for each version under an empty hash. Without a checksum record,
	// that result serves only lists, and downloads use the results under the hashes of their zips.
	results lru.Cache[resultKey, result]
	flights *flights[[]policy.Age]

	starting chan module.Version
	started  lru.Cache[module.Version, time.Time]
}

// resultKey is a version with the hash of its zip; see Client.results.
type resultKey struct {
	module.Version

	h1 string
}

// result is a cached age.
type result struct {
	age        policy.Age
	checked    time.Time
	cachedOnly bool // of the request
}

// NewClient returns a Client.
func NewClient(cfg ClientConfig) *Client {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Client{
		cfg: cfg, results: lru.New[resultKey, result](cacheSize), flights: newFlights[[]policy.Age](cfg.Logger),
		starting: make(chan module.Version, maxStarting), started: lru.New[module.Version, time.Time](cacheSize),
	}
}

// Run serves [Client.StartAging] until ctx ends, and then cancels the remaining requests.
func (c *Client) Run(ctx context.Context) error {
	defer c.flights.stop()
	var fetches sync.WaitGroup
	for range startFetches {
		fetches.Go(func() { c.fetchStarted(ctx) })
	}
	fetches.Wait()
	return nil
}

// DropUnrecorded forgets the ages that are not tied to content, which a purge may have replaced.
func (c *Client) DropUnrecorded() {
	for _, key := range c.results.Keys() {
		if r, ok := c.results.Peek(key); ok && key.h1 == "" && !r.age.Recorded {
			c.results.Remove(key)
		}
	}
}

// urgency is how much a query depends on a response from a node.
type urgency uint8

const (
	fresh      urgency = iota
	background         // refresh without waiting
	preferred          // wait for staleWait
	required
)

// cached returns the cached age of a version, if it has one that is valid for q.
func (c *Client) cached(q *policy.AgeQuery, version string, now time.Time) (policy.Age, urgency) {
	key := resultKey{Version: module.Version{Path: q.Path, Version: version}}
	r, ok := c.results.Get(key)
	switch {
	case r.age.Recorded:
	case q.Download:
		key.h1 = q.H1
		r, ok = c.results.Get(key)
		ok = ok && q.H1 != ""
	case r.cachedOnly && !q.CachedOnly:
		ok = false
	}
	young := !r.age.Recorded || r.age.Basis == policy.AgeUnknown || now.Sub(r.age.Since) < youngAge
	switch elapsed := now.Sub(r.checked); {
	case !ok:
		return policy.Age{}, required
	case elapsed < youngTTL, !young && elapsed < oldTTL:
		return r.age, fresh
	case young && q.H1 == "":
		return r.age, preferred
	default:
		return r.age, background
	}
}

// Ages implements [policy.Ages]. If q.Download makes a node fetch the zip, the error can be that of
// the fetch, such as cacheapi.NotFound.
func (c *Client) Ages(ctx context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	ages := make([]policy.Age, len(q.Versions))
	now, most := time.Now(), fresh
	var indexes []int
	var versions []string
	for i, v := range q.Versions {
		var need urgency
		if ages[i], need = c.cached(&q, v, now); need != fresh {
			most = max(most, need)
			indexes = append(indexes, i)
			versions = append(versions, v)
		}
	}
	if most == fresh {
		return ages, nil
	}
	req := &ringmodv1.AgesRequest{
		Module: q.Path, Versions: versions, CachedOnly: q.CachedOnly, Download: q.Download, Private: c.cfg.Private.Contains(q.Path),
	}
	wire.SetAgesPurpose(req, q.Purpose)
	f := c.flights.join(ctx, req, func(ctx context.Context) ([]policy.Age, error) { return c.fetch(ctx, req) })
	var giveUp <-chan time.Time
	switch {
	case most == required && q.NoWait:
		return nil, unavailable("the versions of "+q.Path+" are still being dated; try again", nil)
	case most == background || q.NoWait:
		return ages, nil
	case most == preferred:
		giveUp = time.After(staleWait)
	}
	defer f.op.Join(ctx)()
	select {
	case <-ctx.Done():
		return nil, &cacheapi.Error{Reason: cacheapi.Slow, Text: "the versions of " + q.Path + " are still being dated; try again", Err: ctx.Err()}
	case <-giveUp:
		return ages, nil
	case <-f.done:
	}
	if f.err != nil && most == required {
		return nil, f.err
	}
	for i, age := range f.value {
		ages[indexes[i]] = age
	}
	return ages, nil
}

// fetch requests ages from the nodes and caches them.
func (c *Client) fetch(ctx context.Context, req *ringmodv1.AgesRequest) ([]policy.Age, error) {
	ages := make([]policy.Age, 0, len(req.GetVersions()))
	for part := range slices.Chunk(req.GetVersions(), maxVersions) {
		got, err := c.call(ctx, &ringmodv1.AgesRequest{
			Module: req.GetModule(), Versions: part, CachedOnly: req.GetCachedOnly(), Download: req.GetDownload(), Private: req.GetPrivate(),
			Background: req.GetBackground(), Client: uint64(queuing.From(ctx).Client()),
		})
		if err != nil {
			return nil, err
		}
		now := time.Now()
		for i, a := range got {
			key := resultKey{Version: module.Version{Path: req.GetModule(), Version: part[i]}}
			r := result{age: ageOf(a), checked: now, cachedOnly: req.GetCachedOnly()}
			// The nodes may have evicted the record.
			if old, ok := c.results.Peek(key); ok && old.age.Recorded && !r.age.Recorded {
				r.age = old.age
			}
			c.results.Add(key, r)
			if key.h1 = a.GetH1(); key.h1 != "" && !r.age.Recorded {
				r.age.H1 = key.h1
				c.results.Add(key, r)
			}
			ages = append(ages, r.age)
		}
	}
	return ages, nil
}

func ageOf(a *ringmodv1.VersionAge) policy.Age {
	age := policy.Age{Recorded: a.GetRecorded()}
	if a.GetSince() == nil {
		return age
	}
	age.Since, age.Basis = a.GetSince().AsTime(), policy.AgeFromTree
	if a.GetSighted() {
		age.Basis = policy.AgeFirstSeen
	}
	if a.GetNotBefore() != nil {
		age.NotBefore = a.GetNotBefore().AsTime()
	}
	return age
}

// call sends req to the first node that can serve it.
func (c *Client) call(ctx context.Context, req *ringmodv1.AgesRequest) ([]*ringmodv1.VersionAge, error) {
	t, err := target.ForModule(req.GetModule(), target.List)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	if versions := req.GetVersions(); len(versions) == 1 {
		if zip, err := target.ForVersion(module.Version{Path: req.GetModule(), Version: versions[0]}, target.Zip); err == nil {
			t = zip
		}
	}
	var failure error
	var failed int
	ages, err := fanout.Any(ctx, c.cfg.Nodes(t), fanout.Call[[]*ringmodv1.VersionAge]{
		Conns: c.cfg.Conns, Hedge: true, Logger: c.cfg.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) ([]*ringmodv1.VersionAge, error) {
			if req.GetDownload() && !req.GetCachedOnly() {
				if err := c.cfg.CheckNode.Run(ctx, id, req.GetModule()); err != nil {
					return nil, err
				}
			}
			return poll(ctx, conn, id, req)
		},
		Final: func(err error) bool {
			e, ok := errors.AsType[*cacheapi.Error](err)
			if !ok {
				return false
			}
			failure = e
			failed++
			// Only a failure of the node itself is worth another attempt.
			nodeFailed := e.Reason == cacheapi.Internal || e.Reason == cacheapi.Busy
			return !nodeFailed || failed == maxFailedNodes
		},
	})
	switch {
	case err == nil:
		return ages, nil
	case failure != nil:
		return nil, failure
	default:
		return nil, unavailable("cannot determine the ages of "+req.GetModule()+": no node is reachable", fanout.ErrNoNode)
	}
}

// poll repeats req until the node has a result.
func poll(ctx context.Context, conn grpc.ClientConnInterface, id string, req *ringmodv1.AgesRequest) ([]*ringmodv1.VersionAge, error) {
	wait := queuing.Wait{Op: queuing.From(ctx)}
	defer wait.Set(false)
	for {
		call, cancel := context.WithTimeout(ctx, nodeTimeout)
		resp, err := ringmodv1.NewAgeServiceClient(conn).Ages(call, req)
		cancel()
		switch {
		case err != nil:
			return nil, wire.FromStatus(err, id)
		case resp.GetPending():
			wait.Set(resp.GetQueued())
		case len(resp.GetAges()) != len(req.GetVersions()):
			return nil, errors.New("the node returned the wrong number of ages")
		default:
			return resp.GetAges(), nil
		}
	}
}
