package node

import (
	"github.com/ringmod/ringmod/node/internal/document"
	"github.com/ringmod/ringmod/node/internal/fill"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/internal/serve"
)

// DefaultSpool is how much memory holds zips that the disk does not take, all
// together, and so the size of the largest.
const DefaultSpool = fill.DefaultSpool

// What a node works with, described in the packages that use it.
type (
	Archive     = route.Archive
	Area        = local.Area
	Copier      = fill.Copier
	Coordinator = route.Coordinator
	Inspector   = fill.Inspector
	Journaling  = local.Journaling
	Metrics     = jobs.Metrics
	Peers       = route.Peers
	Purges      = document.Purges
	Upstream    = route.Upstream
	WriteBehind = local.WriteBehind
)

// What a node is offered with over gRPC.
type (
	Announcer     = serve.Announcer
	Cache         = serve.Cache
	Comparer      = serve.Comparer
	Finder        = serve.Finder
	Heat          = serve.HotTracker
	Holder        = serve.Holder
	Outdater      = serve.Invalidator
	PeerParts     = serve.PeerParts
	Purger        = serve.Purger
	ServiceConfig = serve.Config
	Visitor       = serve.HostExchanger
)

// Functions of the packages below this one.
var (
	NewInspector   = fill.NewInspector
	NewMetrics     = jobs.NewMetrics
	NewWriteBehind = local.NewWriteBehind
	Register       = serve.Register
	RegisterPeer   = serve.RegisterPeer
)
