package licenses

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxCached = 50_000 // versions
	// lookupTimeout limits a lookup, which may include queuing for a large zip and fetching it.
	lookupTimeout = time.Hour
	// maxFailedNodes is the number of nodes that may report a failure before it is final.
	maxFailedNodes = 3
)

// ClientConfig configures a [Client].
type ClientConfig struct {
	// Nodes returns the IDs of the usable nodes, starting with those that store t.
	Nodes     func(t target.Target) []string
	Conns     fanout.Conns
	CheckNode privacy.NodeCheck // for requests that may fetch a zip
	Logger    *slog.Logger      // may be nil
}

// Client looks up licenses for a gateway. It is safe for concurrent use.
type Client struct {
	cfg     ClientConfig
	cached  lru.Cache[module.Version, *ringmodv1.GetLicensesResponse] // only final results
	flights singleflight.Group
	closed  context.Context //nolint:containedctx // lookups outlive their callers
	close   context.CancelFunc
}

// NewClient returns a Client. The caller must close it.
func NewClient(cfg ClientConfig) *Client {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c := &Client{cfg: cfg}
	c.cached = lru.New[module.Version, *ringmodv1.GetLicensesResponse](maxCached)
	c.closed, c.close = context.WithCancel(context.Background())
	return c
}

// Close cancels the running lookups.
func (c *Client) Close() { c.close() }

// Get returns the licenses of a version. The caller must not modify them. If ctx ends first, they
// are pending, and the lookup continues. An error is a *cacheapi.Error like that of a download.
func (c *Client) Get(ctx context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
	// Without a checksum record, a purge or an eviction can give the version other content.
	m := module.Version{Path: q.Path, Version: q.Version}
	if resp, ok := c.cached.Get(m); ok && (resp.GetVerified() || q.H1 != "" && q.H1 == resp.GetH1()) {
		return resp, nil
	}
	if ctx.Err() == nil {
		done := c.flights.DoChan(fmt.Sprint(m, q.CachedOnly, q.Peek), func() (any, error) { return c.fetch(ctx, q) })
		if !q.NoWait {
			select {
			case result := <-done:
				resp, _ := result.Val.(*ringmodv1.GetLicensesResponse)
				return resp, result.Err
			case <-ctx.Done():
			}
		}
	}
	return &ringmodv1.GetLicensesResponse{Licenses: &ringmodv1.Licenses{Status: licensescan.Pending}}, nil
}

// detectionError is a node's report of a failed detection, which another node may complete.
type detectionError struct{ *ringmodv1.GetLicensesResponse }

func (e detectionError) Error() string { return e.GetLicenses().GetFailure() }

func (c *Client) fetch(ctx context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
	defer cancel()
	defer context.AfterFunc(c.closed, cancel)() //nolint:contextcheck // the lookup ends with the client, not with its first caller
	m := module.Version{Path: q.Path, Version: q.Version}
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	req := &ringmodv1.GetLicensesRequest{Module: q.Path, Version: q.Version, CachedOnly: q.CachedOnly, Peek: q.Peek, Client: uint64(queuing.From(ctx).Client())}
	var failures lookupFailures
	resp, err := fanout.Any(ctx, c.cfg.Nodes(t), fanout.Call[*ringmodv1.GetLicensesResponse]{
		Conns: c.cfg.Conns, Hedge: true, Logger: c.cfg.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.GetLicensesResponse, error) {
			if !q.CachedOnly && !q.Peek {
				if err := c.cfg.CheckNode.Run(ctx, id, q.Path); err != nil {
					return nil, err
				}
			}
			resp, err := ringmodv1.NewLicenseServiceClient(conn).GetLicenses(ctx, req)
			switch {
			case err != nil:
				return nil, wire.FromStatus(err, id)
			case !licensescan.IsFinal(resp.GetLicenses().GetStatus()):
				return nil, detectionError{resp}
			}
			return resp, nil
		},
		Final: failures.add,
	})
	if err != nil {
		return failures.result(m)
	}
	c.cached.Add(m, resp)
	return resp, nil
}

// lookupFailures collects the errors of the nodes in one lookup.
type lookupFailures struct {
	detection   *ringmodv1.GetLicensesResponse
	reported    *cacheapi.Error // the last error other than NotCached that a node reported
	failed      int             // number of those two kinds
	notCached   error
	unreachable bool
}

// add records an error, and reports whether the lookup should end.
func (f *lookupFailures) add(err error) bool {
	detection, detected := errors.AsType[detectionError](err)
	reported, ok := errors.AsType[*cacheapi.Error](err)
	switch {
	case detected:
		f.detection = detection.GetLicensesResponse
		f.failed++
	case !ok:
		f.unreachable = true
	case reported.Reason == cacheapi.NotCached:
		f.notCached = reported
	default:
		f.reported = reported
		f.failed++
		if reported.Reason != cacheapi.Internal && reported.Reason != cacheapi.Busy { // every node would report the same
			return true
		}
	}
	return f.failed == maxFailedNodes
}

func (f *lookupFailures) result(m module.Version) (*ringmodv1.GetLicensesResponse, error) {
	cause := "no node that may have its zip is reachable"
	switch {
	case f.detection != nil:
		return f.detection, nil
	case f.reported != nil && f.reported.Reason != cacheapi.Internal:
		return nil, f.reported
	case f.reported != nil:
		cause = "the nodes failed; see their logs"
	case f.notCached != nil && !f.unreachable:
		return nil, f.notCached
	}
	return nil, &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: 5 * time.Second, Text: "cannot determine the licenses of " + m.String() + ": " + cause, Err: fanout.ErrNoNode}
}
