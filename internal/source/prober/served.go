package prober

import "context"

// HostHasSupplied reports whether the host of a source has supplied this node with any credential, or another
// node with that of source.
func (p *Prober) HostHasSupplied(ctx context.Context, source Source) bool {
	if p == nil {
		return false
	}
	if p.hasWorkingNeighbor(source) {
		return true
	}
	return source.Configured && len(p.searchPeers(ctx, source.id())) > 0
}
