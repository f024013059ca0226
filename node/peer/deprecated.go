package peer

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/sumdb"
)

// PeekFormerHomes calls PeekFormerHomesWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (p *Peers) PeekFormerHomes(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	return p.PeekFormerHomesWith(ctx, t, call.FromContext(ctx))
}

// Lookups returns FetchLookup as a sumdb.Remote.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (p *Peers) Lookups() sumdb.Remote { return remote(p.FetchLookup) }

// Copies is CopiesBefore for a sumdb.Remote.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (p *Peers) Copies(direct sumdb.Remote) sumdb.Remote {
	return remote(p.CopiesBefore(func(ctx context.Context, t target.Target, o call.Options) ([]byte, error) {
		return direct.Fetch(call.NewContext(ctx, o), t)
	}))
}

type remote sumdb.FetchFunc

func (r remote) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	return r(ctx, t, call.FromContext(ctx))
}
