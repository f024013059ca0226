// Package gateway serves the GOPROXY protocol (https://go.dev/ref/mod#goproxy-protocol) and the
// other client routes over HTTP. routes.go lists the routes and their authorization, and
// docs/reference/http-api.md lists the headers, status codes and limits.
//
// The package decides what a client sees of HTTP: the status for each error, the caching headers, and the
// limits on connections and requests. It also handles the prefixes /cached-only and /-/age/, serves the
// go-import tags of --vanity-host, and writes the request log. Package authz decides whether a request is
// allowed, package selection which versions a filtered list shows, and package gateway/cluster which node
// serves it.
//
// # Guarantees
//
//   - A response that ends normally is complete. A fetch that fails before its first byte becomes
//     an error response; a later failure closes the connection or resets the HTTP/2 stream.
//   - If the Cache fails, a GOPROXY request gets an uncacheable 5xx response, never the 404 or 410
//     that would make the go command try the next proxy.
//   - Except for cached-only clients, a list, @latest or query response is never older than the one
//     in memory. During transient failures, that one is served as stale for up to 7 days.
//
// # Resource use
//
// Small responses are kept in a bounded memory cache, and concurrent misses share one request.
// Popular zips are sent from sealed memory files with sendfile; see Config.ZipMemory. A client that
// stalls for a minute is dropped; a slow one is not.
package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/forwarded"
	"github.com/ringmod/ringmod/gateway/hotzip"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Cache is a gateway's source of objects: the node in the same process, or a cluster. Errors other
// than [*cacheapi.Error] count as internal. An object and its Body are valid until ctx ends.
type Cache interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
}

// Config configures a Gateway. Only Cache is required.
type Config struct {
	// Cache provides every object.
	Cache Cache
	// Sumdbs names the checksum databases to serve. Any other name returns 404.
	Sumdbs []string
	// Access maps tokens to the modules they may read. If it is nil or has no token file, clients may read the
	// public modules.
	Access *access.List
	// IsLocal, if set, recognizes the clients on this machine. While there is no token file, they may also read
	// private modules and the details for admins.
	IsLocal func(*http.Request) bool
	// Settings, if set, delays requests until the cluster's settings are known, and names its gateways. Private
	// modules are served only while the settings are confirmed.
	Settings gatewayconfig.Source
	// Purges are checked before any object is served. If nil, nothing is purged.
	Purges Purges
	// Policy applies the operator's rules and minimum ages. If nil, there are none.
	Policy *engine.Engine
	// KnownVersions returns the versions of a module that the cluster stores, in any order. It lets
	// @latest of an untagged module fall back to an earlier commit that Policy allows. It may be nil.
	KnownVersions func(ctx context.Context, path string) ([]string, error)
	// Refreshes holds the refresh orders, which invalidate mutable responses in memory.
	Refreshes *refresh.Orders
	// Handlers serve the routes that other packages implement, keyed by their path in routes.go. A
	// route without a handler is disabled, except for "/", which then serves a setup page.
	Handlers map[string]http.Handler
	// Hooks is the default for Handlers["/-/hooks/push"], which receives push webhooks.
	Hooks http.Handler
	// Publish is the default for Handlers["/-/publish/"], which receives published versions.
	Publish http.Handler
	// Index provides the module index. If nil, its routes are disabled.
	Index Index
	// Memory is the size of the memory cache in bytes. Zero means 64 MiB. A negative value disables
	// the cache, so an older version list may then be served after a newer one.
	Memory int64
	// ZipMemory is the memory in bytes for frequently requested zips that are too large for the
	// memory cache. It is outside the Go heap, and used only on Linux. Zero means none.
	ZipMemory int64
	// ZipFiles limits the number of those zips, each of which needs a descriptor. Zero means 2048.
	ZipFiles int
	// PublicURL is the result of gatewayconfig.ParsePublicURL. If nil, the URL is derived from each request.
	PublicURL *url.URL
	// TrustedProxies are the networks of the reverse proxies whose X-Forwarded-For header gives the client's address.
	TrustedProxies []netip.Prefix
	// VanityHosts are the hosts, as returned by ParseVanityHost, for which the gateway serves
	// go-import tags that point to itself.
	VanityHosts []string
	// Ours reports whether a pseudonym in a Via header belongs to a node of this cluster. Such a
	// node is looking for a module's repository, and must not be pointed back to the gateway.
	Ours func(pseudonym string) bool
	// Via is this process's entry in Via headers (RFC 9110, 7.6.3), such as "1.1 ringmod-7f3a". A
	// GOPROXY request that has it is rejected as a loop. If empty, loops are not detected.
	Via string
	// Region and Node are added to each access log line, unless empty.
	Region, Node string
	// Private lists GOPRIVATE patterns for modules that need a grant and that shared caches must not store, in
	// addition to those that the Cache marks as private.
	Private string
	// NodesPrivate, if set, returns the nodes' current private patterns, which apply like Private.
	NodesPrivate func() string
	// AwaitPrivate, if set, waits briefly until NodesPrivate is complete, or fails with a *cacheapi.Error. It needs Settings.
	AwaitPrivate func(context.Context) error
	// Ready, if set, returns an error while the gateway is stopping or cannot reach any node.
	Ready func() error
	// Available fails if nothing can be served, not even from upstream. If nil, Ready is used.
	Available func() error
	// Readahead enables prefetching of the objects that go commands are about to request.
	Readahead bool
	// Version and Upstreams are shown on the home page. Credentials are removed from the URLs.
	Version   string
	Upstreams []string
	// Regions returns the regions for the home page, sorted by name. If nil, none are shown.
	Regions func() []Region
	// Health, if set, returns the cluster health, which the home page shows to everyone.
	Health func(context.Context) *ringmodv1.Health
	// Downloaded, if set, is called after each successful GET of a zip, with the name of the
	// client's token (empty if anonymous) and the request's start time. It must not block.
	Downloaded func(m module.Version, reader string, at time.Time)
	// Served, if set, counts the bytes of modules and checksums that are sent to clients. hit means that
	// nothing was fetched or prefetched for the request. It must not block.
	Served func(bytes int64, hit bool)
	// Used, if set, is called after each successful request for an immutable file, with its whole size. It must not block.
	Used func(name string, size int64)
	// Logger receives the access log. If nil, nothing is logged.
	Logger *slog.Logger
	// Metrics registers the gateway's metrics, unless nil.
	Metrics prometheus.Registerer
}

// Region describes a region of the cluster on the home page.
type Region struct {
	Name      string
	Nodes, Up int  // nodes in the ring, and how many of them are up
	Short     bool // some objects have fewer reachable replicas than configured
}

// Gateway serves HTTP requests. It is safe for concurrent use.
type Gateway struct {
	cfg        Config
	disk       cacheapi.DiskBacked // nil unless the gateway is an edge
	router     router
	authz      authz.Authorizer
	via        string // the pseudonym in Config.Via
	log        *slog.Logger
	tiles      tileLog
	metrics    *metrics
	tally      tally
	page       *page
	pageSlots  chan struct{}     // semaphore for web UI pages
	prefetcher *readahead.Reader // nil if readahead is disabled

	completions *completion.Queue
	completed   lru.Cache[completion.Item, time.Time] // when each was last queued
	uses        pendingUses
	flights     flights
	parents     lru.Cache[string, bool] // see noteParents
	// Mutable responses have their own cache, so that immutable objects cannot evict them. Once a
	// list is evicted, the gateway can no longer tell that a later response is older.
	immutable, mutable *memory
	hotZips            *hotzip.Cache // nil if disabled

	newestMu sync.Mutex // serializes keepNewest and Drop, which change the mutable cache
}

const defaultMemory = 64 << 20

// New returns a Gateway. It fails if Cache is nil, a handler has no route, or metrics conflict.
func New(cfg Config) (*Gateway, error) {
	if cfg.Cache == nil {
		return nil, errors.New("gateway: Config.Cache is required")
	}
	cfg.Memory = cmp.Or(cfg.Memory, defaultMemory)
	if cfg.Purges == nil {
		cfg.Purges = resolve.None{}
	}
	if cfg.NodesPrivate == nil {
		cfg.NodesPrivate = func() string { return "" }
	}
	cfg.Refreshes = cmp.Or(cfg.Refreshes, refresh.New())
	g := &Gateway{
		disk:      adaptDisk(cfg.Cache),
		cfg:       cfg,
		authz:     authz.Authorizer{Tokens: cfg.Access, Purged: cfg.Purges.Check, Policy: cfg.Policy},
		via:       viaName(cfg.Via),
		log:       accessLogger(cfg),
		page:      newPage(cfg),
		pageSlots: make(chan struct{}, maxPages),
		immutable: newMemory(cfg.Memory - cfg.Memory/4),
		mutable:   newMemory(cfg.Memory / 4),
	}
	g.parents = lru.New[string, bool](maxParents)
	g.startCompletions()
	g.authz.Memory = g.hashInMemory
	g.authz.Private = func() (own, nodes string) { return cfg.Private, cfg.NodesPrivate() }
	g.tiles = tileLog{log: g.log, sums: make(map[tileKey]*tileSum)}
	var err error
	if g.router, err = newRouter(routeTable(), &cfg); err != nil {
		return nil, err
	}
	if g.metrics, err = newMetrics(cfg.Metrics, g); err != nil {
		return nil, fmt.Errorf("failed to register gateway metrics: %w", err)
	}
	g.hotZips = g.openHotZips()
	if cfg.Readahead {
		g.prefetcher = g.newPrefetcher()
	}
	return g, nil
}

// Close stops readahead, frees the zips in memory and flushes the access log. Call it after the last request.
func (g *Gateway) Close() {
	g.completions.Stop()
	g.prefetcher.Close()
	g.hotZips.Close()
	g.tiles.flushAll()
}

// ServeHTTP serves, logs and counts one request. It panics only with http.ErrAbortHandler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := &exchange{ResponseWriter: w, r: r, start: time.Now()}
	x.remote, x.unverifiedHops = forwarded.Trusted(g.cfg.TrustedProxies).ClientAddr(r.RemoteAddr, r.Header[forwardedFor])
	x.local = g.cfg.IsLocal != nil && g.cfg.IsLocal(r)
	g.metrics.inFlight.Inc()
	defer g.finish(x) //nolint:contextcheck // the context is that of x.r
	g.dispatch(x)     //nolint:contextcheck // the context is that of x.r
}
