package node

import "github.com/ringmod/ringmod/node/internal/document"

// UseRegions makes lists, @latest and queries include versions that only other regions have.
// It must be called before the node serves requests.
func (n *Node) UseRegions(r document.Regions) { n.documents.Regions = r }
