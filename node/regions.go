package node

import (
	"github.com/ringmod/ringmod/node/internal/document"
)

// UseRegions makes lists, @latest and queries include versions that only other regions have, and
// has imports compared with their files.
// It must be called before the node serves requests.
func (n *Node) UseRegions(r document.Regions) {
	n.documents.Regions = r
	n.fills.Cluster = r
}
