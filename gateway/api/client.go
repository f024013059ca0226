// Package api serves the inventory and the rules as JSON under /-/api/v1/, and provides the client through which
// a gateway queries the nodes. See docs/reference/http-api.md#inventory-api.
//
// It validates parameters, and limits the size and concurrency of a gateway's queries. Packages listing,
// impact and engine compute the results.
package api

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// nodeTimeout ends a query on a node that does not answer health checks. Otherwise only the client does.
	nodeTimeout = 30 * time.Second
	// maxFailures is the number of nodes that may fail before a query does.
	maxFailures = 3

	noNodes    = "no node could answer the query; retry, or ask the operator to run 'ringmod status'"
	noDatabase = "the vulnerability database is not loaded or no node could answer the query; retry, or ask the operator to check --vulndb and run 'ringmod status'"
)

// Client queries the inventory of the whole cluster through one node.
//
// Its methods replace the Viewer of a request with [viewer.FromContext], so a context without a
// viewer sees nothing. Errors are gRPC status errors that the viewer may see: they include
// their cause only if [viewer.Viewer.SeesCauses].
type Client struct {
	// Nodes returns the IDs of the usable nodes in order of preference.
	Nodes func() []string
	Conns fanout.Conns
	// Policy is the gateway's rules engine, and Get its cache, which does not apply the rules.
	Policy *engine.Engine
	Get    func(context.Context, cacheapi.Request) (*cacheapi.Object, error)
	// VulnDB loads the vulnerability database.
	VulnDB func(context.Context) (*vulndb.Snapshot, error)
	// Private holds the modules that the cluster treats as private. It may be nil.
	Private *privacy.Modules
	// Logger receives the errors of nodes. It may be nil.
	Logger *slog.Logger
}

// ListVersions returns a page of versions.
func (c *Client) ListVersions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (coverage.Result[*ringmodv1.ListVersionsResponse], error) {
	if req.GetReader() != "" && !viewer.FromContext(ctx).Admin { // an empty list would say that the reader has downloaded nothing
		return coverage.Result[*ringmodv1.ListVersionsResponse]{}, status.Error(codes.PermissionDenied, "only a token with the admin grant can list a reader's downloads")
	}
	req = proto.CloneOf(req)
	req.Viewer = viewer.FromContext(ctx).Proto()
	return query(ctx, c, noNodes, func(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.ListVersionsResponse, error) {
		resp, err := ringmodv1.NewInventoryServiceClient(conn).ListVersions(ctx, req)
		if err == nil && req.GetReader() != "" {
			resp.Versions = catalog.KeepReader(resp.GetVersions(), req.GetReader())
			if !viewer.FromContext(ctx).SeesCauses() { // the reader may have downloaded what the viewer cannot read
				resp.Coverage = coverage.New(append(resp.GetCoverage().GetGaps(), &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_NO_ACCESS})...)
			}
		}
		return resp, err
	})
}

// ListModules returns a page of modules.
func (c *Client) ListModules(ctx context.Context, req *ringmodv1.ListModulesRequest) (coverage.Result[*ringmodv1.ListModulesResponse], error) {
	req = proto.CloneOf(req)
	req.Viewer = viewer.FromContext(ctx).Proto()
	return query(ctx, c, noNodes, func(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.ListModulesResponse, error) {
		return ringmodv1.NewInventoryServiceClient(conn).ListModules(ctx, req)
	})
}

// Vulns returns a page of findings.
func (c *Client) Vulns(ctx context.Context, req *ringmodv1.VulnsRequest) (coverage.Result[*ringmodv1.VulnsResponse], error) {
	req = proto.CloneOf(req)
	req.Viewer = viewer.FromContext(ctx).Proto()
	return query(ctx, c, noDatabase, func(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.VulnsResponse, error) {
		return ringmodv1.NewImpactServiceClient(conn).Vulns(ctx, req)
	})
}

// Uses returns a page of the users of a module.
func (c *Client) Uses(ctx context.Context, req *ringmodv1.UsesRequest) (coverage.Result[*ringmodv1.UsesResponse], error) {
	req = proto.CloneOf(req)
	req.Viewer = viewer.FromContext(ctx).Proto()
	return query(ctx, c, noNodes, func(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.UsesResponse, error) {
		return ringmodv1.NewImpactServiceClient(conn).Uses(ctx, req)
	})
}

// Usage returns the counts of the last 30 days. Only admins may see them.
func (c *Client) Usage(ctx context.Context) (coverage.Result[*ringmodv1.UsageResponse], error) {
	return query(ctx, c, noNodes, func(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.UsageResponse, error) {
		return ringmodv1.NewImpactServiceClient(conn).Usage(ctx, &ringmodv1.UsageRequest{})
	})
}

// query returns the first response to send from any node. unavailable is the message if there is none.
func query[T coverage.Response](ctx context.Context, c *Client, unavailable string,
	send func(context.Context, grpc.ClientConnInterface) (T, error),
) (coverage.Result[T], error) {
	var failures []error
	call := fanout.Call[T]{
		Conns: c.Conns, IdleTimeout: nodeTimeout, Hedge: true, Logger: c.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (T, error) {
			fanout.WhileResponsive(ctx, conn, nodeTimeout/3)
			return send(ctx, conn)
		},
		Final: func(err error) bool {
			failures = append(failures, err)
			return isRejection(err) || len(failures) == maxFailures
		},
	}
	resp, err := fanout.Any(ctx, c.Nodes(), call)
	if !viewer.FromContext(ctx).SeesCauses() {
		coverage.DropDetails(resp.GetCoverage())
	}
	result := coverage.Of(resp)
	switch {
	case err == nil || isRejection(err):
		return result, err
	case ctx.Err() != nil:
		return result, status.FromContextError(ctx.Err()).Err()
	case len(failures) > 0:
		err = failures[0]
	}
	cmp.Or(c.Logger, slog.New(slog.DiscardHandler)).WarnContext(ctx, "inventory query failed", "err", err)
	if viewer.FromContext(ctx).SeesCauses() {
		unavailable += ": " + status.Convert(err).Message()
	}
	return result, status.Error(codes.Unavailable, unavailable)
}

// isRejection reports whether err describes the request or the configuration rather than the state
// of a node. Every node would return it, and any viewer may see it.
func isRejection(err error) bool {
	code := status.Code(err)
	return code == codes.InvalidArgument || code == codes.NotFound || code == codes.FailedPrecondition
}
