package cacheapi

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
)

// Options are the decisions about one operation. The zero value is an ordinary request of a client.
type Options struct {
	Purpose purpose.Purpose // as it was at the start; see Current
	// Demand is canceled when a client starts waiting for a prefetch. It is set if and only if Purpose is Prefetch.
	Demand context.Context //nolint:containedctx // only its cancellation is used
	Import *Import         // supplies the files instead of upstream

	Relay       bool // another node has requested this checksum database file, so do not forward it again
	Revalidate  bool // do not reuse a repository's earlier refs
	Delegated   bool // another node has tried the module proxies, and leaves version control to this one
	ProxiesLack bool // the module proxies before "direct" have reported the file missing
	VCS         VCSOptions
	// SkipThrottled fails the request instead of waiting for a throttled host, because another source may answer.
	SkipThrottled bool
	// Lookup is the forwarded lookup that is being verified. Its coordinator has the tiles of the proof.
	Lookup   target.Target
	Searched string // see Request.Searched
	Group    string // the repository or module, whose requests may hold only a part of a host's slots
	Account  string // the pattern of the --credentials entry, whose quota the request uses; "" without one
	Urgent   bool   // queue ahead of the client's other requests, because other clients may depend on the result
	// ReadFile, if not nil, reads a .info or .mod through the cluster, so that deriving @latest does not fetch it again.
	ReadFile func(context.Context, target.Target) ([]byte, error)
}

// Current returns the purpose of the operation, which is Client for a prefetch once a client is waiting.
func (o Options) Current() purpose.Purpose {
	if o.Demand != nil && o.Demand.Err() != nil {
		return purpose.Client
	}
	return o.Purpose
}

// May reports whether the operation has a permission now.
func (o Options) May(p purpose.Permission) bool { return o.Current().May(p) }

// IsPrefetch reports whether the operation is a prefetch for which no client is waiting yet.
func (o Options) IsPrefetch() bool { return !o.May(purpose.KeepPriority) }

// Promoted returns o with the purpose Client if it is a prefetch, whether or not a client is waiting.
func (o Options) Promoted() Options {
	if o.Demand != nil {
		o.Purpose, o.Demand = purpose.Client, nil
	}
	return o
}

// Forwarded returns the purpose with which the operation asks a coordinator. Only a prefetch keeps its own.
// A completion has had its turn by then and must not wait for another, so it arrives with all that a client may do.
func (o Options) Forwarded() purpose.Purpose {
	if o.IsPrefetch() {
		return purpose.Prefetch
	}
	return purpose.Client
}

// UntilClientWaits returns a child of ctx that is canceled when a client starts waiting for the prefetch, if it is one.
func (o Options) UntilClientWaits(ctx context.Context) (context.Context, context.CancelFunc) {
	if !o.IsPrefetch() {
		return context.WithCancel(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(o.Demand, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}
