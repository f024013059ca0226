// Package catalogcmd implements the list, vuln and uses commands. It chooses between a gateway and a node,
// prints tables, CSV and JSON, and decides whether vuln fails, which includes applying --max-db-age and the
// exceptions in --rules. The packages under internal/catalog compute the results.
package catalogcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const pageSize = 1000

// Client queries a cluster through a node or a gateway and prints the results.
type Client struct {
	admincmd.Client
	gatewayclient.Flags

	UseNode bool // the user selected a node, so GOPROXY is ignored
	CSV     bool
}

// service returns single pages.
type service interface {
	versions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error)
	vulns(ctx context.Context, req *ringmodv1.VulnsRequest) (*ringmodv1.VulnsResponse, error)
	uses(ctx context.Context, req *ringmodv1.UsesRequest) (*ringmodv1.UsesResponse, error)
	close()
}

// connect selects the node or gateway that the user named, else the first gateway in GOPROXY,
// else the node at the default address.
func (c *Client) connect(ctx context.Context) (service, error) {
	var skipped error
	if !c.UseNode {
		gateway, err := gatewayclient.Connect(ctx, c.Flags, c.Warn)
		switch {
		case err == nil:
			return &gatewayService{c, gateway}, nil
		case !errors.Is(err, gatewayclient.ErrNoGateway):
			return nil, err
		}
		skipped = err
	}
	conn, err := c.Dial()
	return &nodeService{c, conn, skipped}, err
}

type nodeService struct {
	client  *Client
	conn    *admincmd.Conn
	skipped error // why no gateway is used, if the node is only the default
}

func callNode[Req, Resp any](ctx context.Context, n *nodeService, method func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, n.client.Timeout)
	defer cancel()
	var responded peer.Peer
	resp, err := method(ctx, req, grpc.Peer(&responded))
	switch code := status.Code(err); {
	case err == nil:
		return resp, nil
	case responded.Addr != nil && slices.Contains([]codes.Code{codes.Unavailable, codes.FailedPrecondition, codes.InvalidArgument, codes.NotFound}, code):
		return resp, errors.New(admincmd.Sanitize(status.Convert(err).Message()))
	case n.skipped != nil && code == codes.Unavailable:
		return resp, fmt.Errorf("%w; to query a gateway, use --gateway (%w)", n.conn.Explain(err), n.skipped)
	default:
		return resp, n.conn.Explain(err)
	}
}

func (n *nodeService) versions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
	return callNode(ctx, n, ringmodv1.NewInventoryServiceClient(n.conn).ListVersions, req)
}

func (n *nodeService) vulns(ctx context.Context, req *ringmodv1.VulnsRequest) (*ringmodv1.VulnsResponse, error) {
	return callNode(ctx, n, ringmodv1.NewImpactServiceClient(n.conn).Vulns, req)
}

func (n *nodeService) uses(ctx context.Context, req *ringmodv1.UsesRequest) (*ringmodv1.UsesResponse, error) {
	return callNode(ctx, n, ringmodv1.NewImpactServiceClient(n.conn).Uses, req)
}

func (n *nodeService) close() { _ = n.conn.Close() }

type gatewayService struct {
	client  *Client
	gateway *gatewayclient.Client
}

type pageRequest interface {
	GetPageSize() uint32
	GetPageToken() string
}

func (g *gatewayService) call(ctx context.Context, route string, page pageRequest, query map[string]string, body, resp proto.Message) error {
	ctx, cancel := context.WithTimeout(ctx, g.client.Timeout)
	defer cancel()
	query["page_size"], query["page_token"] = strconv.Itoa(int(page.GetPageSize())), page.GetPageToken()
	return g.gateway.Call(ctx, route, query, body, resp)
}

func (g *gatewayService) versions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
	query := map[string]string{"pattern": req.GetPattern(), "search": req.GetSearch(), "version": req.GetVersion(), "in_use": strconv.FormatBool(req.GetInUse())}
	if modules := req.GetModules(); len(modules) > 0 {
		query["module"] = modules[0] // no command sends more than one
	}
	if req.GetReader() != "" {
		query["reader"] = req.GetReader()
	}
	resp := &ringmodv1.ListVersionsResponse{}
	return resp, g.call(ctx, "versions", req, query, nil, resp)
}

func (g *gatewayService) vulns(ctx context.Context, req *ringmodv1.VulnsRequest) (*ringmodv1.VulnsResponse, error) {
	var body proto.Message
	if len(req.GetVersions()) > 0 {
		body = &ringmodv1.VulnsRequest{Versions: req.GetVersions()}
	}
	resp := &ringmodv1.VulnsResponse{}
	return resp, g.call(ctx, "vulns", req, map[string]string{"pattern": req.GetPattern(), "id": req.GetId()}, body, resp)
}

func (g *gatewayService) uses(ctx context.Context, req *ringmodv1.UsesRequest) (*ringmodv1.UsesResponse, error) {
	query := map[string]string{"module": req.GetModule(), "version": req.GetVersion(), "all_versions": strconv.FormatBool(req.GetAllVersions())}
	resp := &ringmodv1.UsesResponse{}
	return resp, g.call(ctx, "uses", req, query, nil, resp)
}

func (g *gatewayService) close() { g.gateway.Close() }

type page interface {
	proto.Message
	coverage.Response
	GetNextPageToken() string
}

// allPages merges every page into result, which is partial if any page is. The caller clears its page token.
func allPages[P page](result P, fetch func(token string) (P, error)) error {
	seen := map[string]bool{}
	for token := ""; !seen[token]; {
		seen[token] = true
		p, err := fetch(token)
		if err != nil {
			return err
		}
		proto.Merge(result, p)
		if token = p.GetNextPageToken(); token == "" {
			if c := result.GetCoverage(); c != nil {
				c.Gaps = coverage.New(c.GetGaps()...).GetGaps()
			}
			return nil
		}
	}
	return errors.New("the server returned the same page twice; run the command again")
}
