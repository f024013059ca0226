// Package gateway answers the GOPROXY protocol (https://go.dev/ref/mod#goproxy-protocol)
// over HTTP out of a Cache.
//
// # What is served
//
//	/<module>/@v/list, /@latest             versions, newest version
//	/<module>/@v/<version>.info .mod .zip   the files of a version
//	/<module>/@v/<query>.info               what a branch, tag or commit means
//	/sumdb/<name>/supported latest lookup/… tile/…
//	/cached-only/…                          all of these, without a fill
//	/<path>?go-get=1                        at Config.VanityHosts: where the module is to be had
//	/-/index?since=&limit=&include=         for Config.Index: what the cluster has had, by time
//	/, /robots.txt, /healthz, /readyz       for people, robots and supervisors
//	/-/hooks/push                           for Config.Hooks, by POST
//	/-/publish/<module>/@v/<version>.zip    for Config.Publish, by PUT; all else is GET or HEAD
//
// With Config.Access all but the last three lines need a token: 401 without a known one, 403
// where it does not open the module, and "private" in place of "public" in the answers.
//
// A path is decoded once, so that "!" and "%21" are the same, and loses the path of
// Config.PublicURL and slashes at both ends. Query strings mean nothing. A request that still
// has another prefix, left by a proxy, is answered with 400 and no-store: by a 404 the go
// command would go around the cache.
//
// # What is promised to a client
//
// An answer that ends cleanly is whole. A fill that fails before its first byte
// becomes an error answer; one that fails later cuts the connection (HTTP/1) or
// resets the stream (HTTP/2). A client that may fill gets 404 or 410 only when the Cache
// said NotFound or Gone, an operator has purged the object, or no such thing can exist;
// trouble is 502, 503 or 504 and never cached. A list, @latest or query never goes back to
// an older answer while the newer one is in memory, and is answered from memory,
// marked stale, for up to 7 days while the Cache is in trouble.
//
// Headers by kind, "private" in place of "public" for private modules:
//
//	.mod .zip                 public, max-age=604800, immutable; Last-Modified
//	.info                     public, max-age=604800
//	list, @latest, query      public, max-age=60, must-revalidate; Age
//	sumdb lookup, tile        public, max-age=86400
//	sumdb latest, supported   public, max-age=60
//
// and on each of them: a strong ETag (SHA-256 in hex) and Accept-Ranges once the
// bytes are known, Content-Length once the size is, X-Content-Type-Options, and
// Cache-Status (RFC 9211). HEAD, Range and conditional requests follow RFC 9110.
// Errors are one line of text/plain, at most 640 bytes, that names module and
// version, what failed, and what to do: the go command shows it in a terminal.
//
// # What it costs
//
// Small answers are kept in memory, bounded by bytes, and concurrent misses of one
// target coalesce into one request to the Cache. Files go to the socket by sendfile. A
// client that takes nothing for a minute is cut; one that is merely slow is not.
package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/access"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Cache is where a gateway gets objects from: the node in the same process, or
// a cluster. It returns an object or an error, which is a [*cache.Error]; any other counts as an
// internal one. What is valid of the answer, Body included, is so until ctx ends.
type Cache interface {
	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
}

// Config says how a Gateway answers.
type Config struct {
	// Cache is asked for every object. Required.
	Cache Cache
	// Sumdbs are the names of the checksum databases served. Every other name is
	// answered with 404 and never asked for. None: no database is served.
	Sumdbs []string
	// Access decides which tokens open which modules. nil: no request needs one.
	Access *access.List
	// Purges are asked before anything is answered. nil: nothing is purged.
	Purges Purges
	// Refreshes are the orders to ask the Cache again; what memory holds from before one
	// is asked for anew. nil: there are none.
	Refreshes *refresh.Orders
	// Hooks answers POST /-/hooks/push, where code hosts tell of pushes. nil: 404.
	Hooks http.Handler
	// Publish answers PUT below /-/publish/, where CI publishes versions. nil: 404.
	Publish http.Handler
	// Index has the module index. nil: 404.
	Index Index
	// Memory is how many bytes of small objects are kept. 0 means 64 MiB; less
	// keeps nothing, and then nothing guards against an older list.
	Memory int64
	// PublicURL is where clients reach the gateway behind an ingress or another proxy, as
	// ParsePublicURL returns it. nil: where their requests say.
	PublicURL *url.URL
	// VanityHosts are hosts in module paths, as ParseVanityHost returns them, that clients may take
	// this gateway for: it leads their go commands to itself.
	VanityHosts []string
	// Ours reports whether a pseudonym in a Via header is that of a node which this gateway asks. It
	// is not led back here when it looks for the repository of a module. nil: none is.
	Ours func(pseudonym string) bool
	// Via is our own mark in Via headers (RFC 9110, 7.6.3), for example
	// "1.1 ringmod-7f3a". A request that carries it has gone round in a circle.
	// Empty: not looked for.
	Via string
	// Region and Node are on each access line, unless empty.
	Region, Node string
	// Private are patterns of modules (as in GOPRIVATE) whose answers no shared
	// cache may keep. Empty: only what the Cache marks.
	Private string
	// Ready tells why requests should go elsewhere for now. nil: always ready.
	Ready func() error
	// Readahead has the Cache fetch what go commands are about to ask for.
	Readahead bool
	// Version and Upstreams are shown on the page, upstreams without credentials.
	Version   string
	Upstreams []string
	// Regions returns what the page shows of the cluster, sorted by name. nil: there
	// is no cluster to show.
	Regions func() []Region
	// Health returns whether all is well, which the page shows to everyone. nil: not shown.
	Health func(context.Context) *ringmodv1.Health
	// Logger takes the access lines. nil: none are written.
	Logger *slog.Logger
	// Metrics is where the metrics are registered. nil: nowhere.
	Metrics prometheus.Registerer
}

// Region is a part of the cluster, as the page shows it.
type Region struct {
	Name      string
	Nodes, Up int  // that are in, and those of them that are up
	Short     bool // fewer copies of some objects are in reach than should be
}

// Gateway answers HTTP requests. It is safe for concurrent use.
type Gateway struct {
	cfg     Config
	via     string // the pseudonym in Config.Via
	log     *slog.Logger
	tiles   tiles
	metrics *metrics
	tally   tally
	page    *page
	ahead   *readahead.Reader // nil: nothing is fetched ahead

	flights flights
	// What changes has memory of its own: nothing else can push a list out and
	// with it the knowledge of how new the list was.
	immutable, mutable *memory

	newestMu sync.Mutex // held while an entry of mutable is replaced by a newer one
}

const defaultMemory = 64 << 20

// New returns a Gateway. It fails when Cache is missing or the metrics are
// registered already.
func New(cfg Config) (*Gateway, error) {
	if cfg.Cache == nil {
		return nil, errors.New("a gateway needs a cache")
	}
	cfg.Memory = cmp.Or(cfg.Memory, defaultMemory)
	if cfg.Purges == nil {
		cfg.Purges = resolve.None{}
	}
	cfg.Refreshes = cmp.Or(cfg.Refreshes, refresh.New())
	g := &Gateway{
		cfg:       cfg,
		via:       viaName(cfg.Via),
		log:       accessLogger(cfg),
		page:      newPage(cfg),
		immutable: newMemory(cfg.Memory - cfg.Memory/4),
		mutable:   newMemory(cfg.Memory / 4),
	}
	g.tiles = tiles{log: g.log, sums: make(map[tileReader]*tileSum)}
	var err error
	if g.metrics, err = newMetrics(cfg.Metrics, g); err != nil {
		return nil, fmt.Errorf("registering the gateway's metrics: %w", err)
	}
	if cfg.Readahead {
		g.ahead = readahead.New(readahead.Config{Fetch: g.fetchAhead, Skip: g.neverAhead, Metrics: cfg.Metrics})
	}
	return g, nil
}

// Close ends what is fetched ahead, and writes what the access log still lacks. Call it after
// the last request.
func (g *Gateway) Close() {
	g.ahead.Close()
	g.tiles.writeAll()
}

// maxURL is the longest request URI that is looked at, in bytes. The longest
// target is a fourth of it.
const maxURL = 8 << 10

// ServeHTTP answers one request, writes its access line and counts it. It
// panics only with http.ErrAbortHandler, to cut an answer that cannot be
// completed.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := &exchange{ResponseWriter: w, r: r, start: time.Now()}
	g.metrics.inFlight.Inc()
	defer g.finish(x) //nolint:contextcheck // the context is that of x.r
	g.route(x)        //nolint:contextcheck // the context is that of x.r
}

func (g *Gateway) route(x *exchange) {
	r := x.r
	path := g.pathOf(r)
	if path == hookPath {
		x.kind = kindHook
		if g.cfg.Hooks == nil {
			x.text(http.StatusNotFound, "this gateway listens to no hooks: it was started without --hook-secret-file\n", noStore)
			return
		}
		g.cfg.Hooks.ServeHTTP(x, r)
		return
	}
	if strings.HasPrefix(path, publish.Prefix) && g.cfg.Publish != nil {
		x.kind = kindPublish
		g.cfg.Publish.ServeHTTP(x, r)
		return
	}
	refuseBody(x)
	if g.standIn(x) {
		return
	}
	switch {
	case r.Method == http.MethodPost && strings.HasSuffix(path, hookPath) && foreignPrefix(path[1:]) != "":
		x.misplaced(foreignPrefix(path[1:]))
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		x.Header().Set("Allow", "GET, HEAD")
		x.refuse(http.StatusMethodNotAllowed, "only GET and HEAD are answered here, and PUT of a version at "+publish.Prefix+"MODULE/@v/VERSION.zip")
	case len(r.RequestURI) > maxURL || len(path) > maxURL:
		x.refuse(http.StatusRequestURITooLong, "the URL is longer than any module's")
	case path == "/":
		g.page.serve(x)
	case (path == indexPath || path == privateIndexPath || path == athensIndexPath) && g.cfg.Index != nil:
		g.index(x, path == privateIndexPath)
	case path == "/robots.txt":
		x.kind = kindPage
		x.text(http.StatusOK, "User-agent: *\nDisallow: /\n", "public, max-age=86400")
	case path == "/healthz":
		x.kind = kindHealth
		x.text(http.StatusOK, "ok\n", noStore)
	case path == "/readyz":
		x.kind = kindHealth
		x.readiness(g.cfg.Ready)
	default:
		g.object(x, path)
	}
}

// object answers what may name a target.
func (g *Gateway) object(x *exchange, path string) {
	r := x.r
	name, rooted := strings.CutPrefix(path, "/")
	if !rooted || hidesSeparator(r.URL.RawPath) {
		x.fail(&target.Error{Target: path, Foreign: true, Err: errEncoded})
		return
	}
	if g.via != "" && loops(r.Header["Via"], g.via) {
		x.refuse(http.StatusBadGateway, "this request has come back to the gateway that sent it: "+
			"the upstream list (--upstream) of this ringmod, or of a proxy behind it, leads back here; take that entry out")
		return
	}
	mode := cache.AllowFill
	if rest, ok := strings.CutPrefix(name, "cached-only/"); ok {
		name, mode = strings.TrimLeft(rest, "/"), cache.OnlyIfCached
	} else if noFetch(r.Header["Disable-Module-Fetch"]) {
		mode = cache.OnlyIfCached
		x.Header().Set("Vary", "Disable-Module-Fetch")
	}
	if !g.admit(x, name) {
		return
	}
	purged := g.cfg.Purges.Check(name)
	// Only what Parse accepted is in memory, so a hit needs no parsing.
	if e := g.remembered(name, x.start); e != nil && purged == nil && scopeOf(e.target, mode) == cache.AllVersions {
		x.about(e.target)
		g.follow(x, mode, true).Answer(e.body, int64(len(e.body)), false)
		e.serve(x, e.origin())
		return
	}
	t, err := target.Parse(name)
	if err != nil {
		g.malformed(x, name, err)
		return
	}
	x.about(t)
	x.private = g.isPrivate(t)
	if purged != nil {
		x.fail(purged)
		return
	}
	g.fetch(x, mode)
}

// hookPath is where code hosts tell of pushes. No module can have this name.
const hookPath = "/-/hooks/push"

func (g *Gateway) isPrivate(t target.Target) bool {
	return module.MatchPrefixPatterns(g.cfg.Private, t.Path)
}

var errEncoded = errors.New("a separator that is percent-encoded")

// hidesSeparator reports whether an encoded path holds an encoded slash,
// backslash or NUL, which no client writes that means a module.
func hidesSeparator(rawPath string) bool {
	for {
		_, rest, ok := strings.Cut(rawPath, "%")
		if !ok || len(rest) < 2 {
			return false
		}
		switch rest[:2] {
		case "2f", "2F", "5c", "5C", "00":
			return true
		}
		rawPath = rest
	}
}

// noFetch reports whether Disable-Module-Fetch asks for no fill.
func noFetch(values []string) bool {
	return len(values) > 0 && strings.EqualFold(strings.TrimSpace(values[0]), "true")
}

// viaName returns the pseudonym in an element of a Via header.
func viaName(element string) string {
	fields := strings.Fields(element)
	if len(fields) < 2 {
		return ""
	}
	return fields[1]
}

func loops(values []string, name string) bool {
	for _, value := range values {
		for element := range strings.SplitSeq(value, ",") {
			if viaName(element) == name {
				return true
			}
		}
	}
	return false
}
