package daemon

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/viewer"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// knownVersions implements gateway.Config.KnownVersions with the cluster's inventory.
func (g *gatewayRole) knownVersions(ctx context.Context, path string) (versions []string, _ error) {
	ctx = viewer.NewContext(ctx, viewer.Unrestricted()) // the request for path is already authorized
	client := g.inventoryClient()
	req := &ringmodv1.ListVersionsRequest{Modules: []string{path}, PageSize: 1000}
	for {
		page, err := client.ListVersions(ctx, req)
		if err != nil {
			return nil, &cache.Error{Reason: cache.Busy, RetryAfter: 5 * time.Second, Text: "cannot list the cached versions", Err: err}
		}
		for _, v := range page.GetVersions() {
			versions = append(versions, v.GetVersion())
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return versions, nil
		}
	}
}
