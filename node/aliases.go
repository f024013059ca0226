package node

import (
	"github.com/ringmod/ringmod/node/internal/document"
	"github.com/ringmod/ringmod/node/internal/fill"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/internal/serve"
)

// DefaultSpool is the default total memory, in bytes, for zips that cannot be written to disk. It
// also limits the size of one such zip.
const DefaultSpool = fill.DefaultSpool

// Dependencies of a node. They are documented in the packages that define them.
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
	Source      = route.Source
	WriteBehind = local.WriteBehind
)

// Types for serving a node over gRPC. They are documented in package serve.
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

// Constructors and registration functions of the internal packages.
var (
	NewInspector   = fill.NewInspector
	NewMetrics     = jobs.NewMetrics
	NewWriteBehind = local.NewWriteBehind
	Register       = serve.Register
	RegisterPeer   = serve.RegisterPeer
)
