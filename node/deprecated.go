package node

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/node/internal/document"
)

// WriteFile calls WriteFileWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (c *ChecksumFiles) WriteFile(ctx context.Context, name string, data []byte) error {
	return c.WriteFileWith(ctx, name, data, call.FromContext(ctx))
}

// UseRegions replaces Config.Regions. It must be called before the node serves requests.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (n *Node) UseRegions(r document.Regions) {
	n.documents.Regions = r
	n.fills.Cluster = r
}
