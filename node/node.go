// Package node implements a cache node, which serves stored modules and fetches missing ones.
//
// This package dispatches each request, refuses checksum lookups of private modules, and marks private
// modules for later eviction. Package daemon connects a node to replication, the archive and the other
// packages in this directory.
//
// A request passes through these packages. None imports one that is listed above it:
//   - serve exposes a node over gRPC.
//   - document serves mutable data: version lists, @latest and queries.
//   - fill fetches, verifies and stores immutable objects, once for all concurrent
//     requests.
//   - incomplete queues the stored zips that lack a .mod file, .info file or list.
//   - route selects the nodes to try before upstream.
//   - jobs runs fills and document fetches and caches their failures.
//   - local reads and writes local objects, including pending writes.
//   - fault defines a node's errors.
//
// # Guarantees
//   - A caller never receives all of an unverified object. The last 64 KiB of a zip are withheld
//     until its length, structure and checksum are verified. Small objects are withheld entirely.
//   - NotFound and Gone come from upstream, except for a package path (see package absence).
//     The node that received them caches them for up to 60 seconds,
//     and passing them on never extends that time. No other failure is
//     cached as a missing module.
//   - A fill belongs to the node, not to the caller that started it. It is dropped only if it is
//     queued and no caller waits for it. Cache hits do not wait for
//     fills of other objects, and a request for a .info or .mod file never fetches a zip.
//   - With Config.Copier, a response from a fill completes only after a second node has the object,
//     unless no node accepts it.
//   - Purged versions (Config.Purges) are not served, listed or considered for @latest. Their
//     checksum database records remain.
//   - If the disk cannot be written, fetched objects are still served. Zips are kept in memory up
//     to a total of Config.Spool; a zip that does not fit fails with Busy. A zip that is evicted
//     right after it is stored is read from the fill's open file.
//   - Newly fetched objects are served even if disk writes hang. A call that is blocked on the disk
//     sends no heartbeats, so the caller fails over to another node. Node.Abandon releases the
//     requests that wait for blocked fills and document fetches.
//   - Private module paths are never sent to a checksum database.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/docindex"
	"github.com/ringmod/ringmod/node/document"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/fill"
	"github.com/ringmod/ringmod/node/incomplete"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// DefaultFills is the default maximum number of concurrent fills.
const DefaultFills = 64

// Config configures a Node.
type Config struct {
	Store     store.Store
	Documents store.Documents
	Source    route.Source    // upstream, which limits its own concurrency
	Archive   route.Archive   // the cluster's permanent store; optional
	Peers     route.Peers     // the other nodes; nil without a cluster
	Purges    document.Purges // if nil, nothing is purged
	// Inventories lists a module's files on other nodes. It is nil without a cluster.
	Inventories document.Inventories
	// Regions, if set, makes lists, @latest and queries include versions that only other regions have,
	// and has unverified files compared with their copies.
	Regions document.Regions
	// Hangs, if set, lets the node respond from the cache without waiting for a source that hangs.
	Hangs document.Hangs
	// IndexedBelow, if set, reports whether the cluster has stored a module below a path.
	IndexedBelow func(path string) bool
	// ModulesBelow, if set, lists those modules.
	ModulesBelow func(path string) []string
	// Requested, if set, is called with the name of each zip that a client requests.
	Requested func(name string)
	// Records, if set, supplies the earlier hashes of unverified files, so that a fill refuses changed content even after eviction.
	Records content.Records
	// CheckPattern, if set, fails for a module that is private only on other nodes.
	CheckPattern func(path string) error
	// IsDirect, if set, reports whether version control is the first source of a module.
	IsDirect func(path string) bool
	// RepositoryOf, if set, identifies the repository of a module without contacting its host.
	RepositoryOf func(ctx context.Context, path string) string
	// TagMoved, if set, is called with a private version's .info after a fill has found its tag at another commit, or deleted.
	TagMoved func(ctx context.Context, info target.Target, data []byte) error
	// Refreshes holds the refresh orders, which make cached responses outdated. If nil, the node
	// learns of them only from cacheapi.Request.Refresh.
	Refreshes *refresh.Orders
	// Databases are the checksum databases that the node proxies. The first one also verifies
	// fills. If there is none, only the format and length of objects are checked.
	Databases []*sumdb.DB
	Copier    fill.Copier            // if set, a fill completes only after it has tried to copy the object to a second node
	Verified  func(m module.Version) // optional; called after a fetched or pulled zip is verified and before any caller has received all of it; must not block
	Hot       local.Area             // stores hot copies; optional
	Writes    *local.WriteBehind     // asynchronous writer of small objects, shared with Databases; if nil, the node creates its own
	Verifier  *verify.Verifier
	// Used, if set, reports when and how often an object's version was read; see store.Disk.Used.
	Used func(name string) (last time.Time, recent float64)
	// Pacer limits the upstream requests of background work. If nil, all modules share the default rate.
	Pacer *completion.Pacer
	// DocumentIndex, if set, indexes Documents. With it, a refresh order replaces provisional copies.
	DocumentIndex *docindex.Index
	// Readahead enables prefetches, which run only if upstream and the disk have spare capacity.
	Readahead bool
	Usage     func() store.Usage // reports disk usage; if nil, the disk is assumed to have room
	Private   string             // GOPRIVATE patterns
	Fills     int                // maximum concurrent fills, apart from those that wait for Source or a coordinator; if zero, DefaultFills
	Spool     int64              // maximum bytes of memory for zips that cannot be written to disk; if zero, DefaultSpool
	Metrics   *jobs.Metrics      // optional
	Logger    *slog.Logger       // if nil, nothing is logged
}

// Node serves cached objects and fetches missing ones. Its methods may be called concurrently.
type Node struct {
	cfg        Config
	files      *local.Files
	tables     table.DB // of the store
	jobs       *jobs.Jobs
	routes     *route.Routes
	fills      *fill.Fills
	documents  *document.Documents
	incomplete *incomplete.Tracker
	turns      work.KeyLock // by file; held while a background fill waits for its turn, and runs

	lastRequest atomic.Int64 // of a client, in Unix nanoseconds
}

// New returns a node. It does no I/O.
func New(cfg Config) *Node {
	cfg.setDefaults()
	n := &Node{cfg: cfg, files: &local.Files{Store: cfg.Store, Hot: cfg.Hot, Writes: cfg.Writes, Private: cfg.Private, Log: cfg.Logger}}
	n.tables = cfg.Store.Tables()
	n.jobs = jobs.New(cfg.Fills, cfg.Refreshes, cfg.Metrics, cfg.Logger)
	n.routes = &route.Routes{Upstream: cfg.Source, Peers: cfg.Peers, Archive: cfg.Archive, Jobs: n.jobs, Log: cfg.Logger}
	n.documents = document.New(document.Config{
		Store: cfg.Documents, Files: n.files, Jobs: n.jobs, Routes: n.routes, Purges: cfg.Purges, Object: n.getForDocument, Log: cfg.Logger,
		Inventories: cfg.Inventories, Regions: cfg.Regions, Hangs: cfg.Hangs, IndexedBelow: cfg.IndexedBelow, ModulesBelow: cfg.ModulesBelow,
		Archived: document.ArchivedIn(cfg.Archive), IsDirect: cfg.IsDirect, RepositoryOf: cfg.RepositoryOf,
		Records: cfg.Records, Pacer: cfg.Pacer, Listed: func(list target.Target) { n.incomplete.Add(list) },
	})
	n.incomplete = incomplete.New(incomplete.Config{
		Node: completer{Node: n}, Store: cfg.Store, Tables: n.tables, Verifies: len(cfg.Databases) > 0, Archives: n.documents.Archived != nil,
		Used: cfg.Used, Source: cfg.Pacer.Source, Log: cfg.Logger,
	})
	fillCfg := fill.Config{
		Files: n.files, Jobs: n.jobs, Routes: n.routes, Verifier: cfg.Verifier, Copier: cfg.Copier,
		Cluster: cfg.Regions, Records: cfg.Records, CheckPattern: cfg.CheckPattern, ZipFilled: n.incomplete.Add, IsDirect: cfg.IsDirect, TagMoved: cfg.TagMoved,
		Purged: cfg.Purges.Check, Verified: cfg.Verified, Slots: cfg.Fills, Spool: cfg.Spool, Log: cfg.Logger,
		CheckPrefetchSpace: func(size int64) error { return cfg.Usage().Spare(size) }, ReadOnly: func() bool { return cfg.Usage().ReadOnly },
	}
	if len(cfg.Databases) > 0 {
		fillCfg.Database = cfg.Databases[0]
	}
	n.fills = fill.New(fillCfg)
	return n
}

func (cfg *Config) setDefaults() {
	cfg.Fills = cmp.Or(cfg.Fills, DefaultFills)
	cfg.Spool = cmp.Or(cfg.Spool, fill.DefaultSpool)
	if cfg.Purges == nil {
		cfg.Purges = noPurges{}
	}
	cfg.Refreshes = cmp.Or(cfg.Refreshes, refresh.New())
	cfg.Pacer = cmp.Or(cfg.Pacer, &completion.Pacer{})
	if cfg.Used == nil {
		cfg.Used = func(string) (time.Time, float64) { return time.Time{}, 0 }
	}
	if cfg.IsDirect == nil {
		cfg.IsDirect = func(string) bool { return false }
	}
	if cfg.RepositoryOf == nil {
		cfg.RepositoryOf = func(_ context.Context, path string) string { return path }
	}
	if cfg.Usage == nil {
		cfg.Usage = func() store.Usage { return store.Usage{} }
	}
	if cfg.Metrics == nil {
		cfg.Metrics = jobs.NewMetrics(nil)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Verifier == nil {
		cfg.Verifier = verify.New(0)
	}
	if cfg.Writes == nil {
		cfg.Writes = local.NewWriteBehind(cfg.Store, cfg.Logger)
	}
}

type noPurges struct{ resolve.None }

func (noPurges) Wait(context.Context) error { return nil }

// Run blocks until ctx is done. It then lets running fills finish within the grace period, cancels
// the rest, and waits for pending writes. Cached objects are still served meanwhile. Calling Run
// again with a shorter grace period makes both calls return sooner.
func (n *Node) Run(ctx context.Context, grace time.Duration) error {
	n.jobs.Run(ctx, grace)
	n.cfg.Writes.Wait()
	return nil
}

// Drop cancels the fills of objects for which purged(name) is true. Requests that wait for those
// fills fail with the purge error.
func (n *Node) Drop(purged func(name string) bool) { n.fills.Drop(purged) }

// Abandon releases the requests that wait for running fills and document fetches. Call it when the
// disk is unreadable, because those jobs may be blocked for as long as it hangs. The requests fail
// over to another node, or start a new fill if no other node can store the object.
func (n *Node) Abandon() {
	n.documents.Abandon()
	n.fills.Abandon()
}

// Fills returns the number of running and queued fills.
func (n *Node) Fills() int { return n.fills.Running() }

// Serving reports whether a client's request has arrived within the last second.
func (n *Node) Serving() bool {
	return time.Since(time.Unix(0, n.lastRequest.Load())).Abs() < time.Second
}

// Get serves req. An error is a *cacheapi.Error or comes from ctx. The caller must close the body.
func (n *Node) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	n.cfg.Refreshes.Learn(t.Path, req.Refresh)
	if req.Mode == cacheapi.AllowFill && req.Purpose.May(purpose.CountAsUse) {
		n.lastRequest.Store(time.Now().UnixNano())
	}
	forwardedLookup := t.Kind == target.SumdbLookup && req.Mode == cacheapi.Coordinate
	prefetchable := forwardedLookup || (!t.Kind.Sumdb() && t.Kind != target.Query)
	if req.IsPrefetch() && !prefetchable {
		return nil, fault.NotPrefetchable(t)
	}
	if t.Kind.Sumdb() { // checksum database files are never purged
		obj, err := n.getSumdb(ctx, req)
		return obj, n.qualifyMiss(ctx, req, err)
	}
	if err := n.cfg.Purges.Wait(ctx); err != nil {
		return nil, err
	}
	if err := n.cfg.Purges.Check(t.String()); err != nil {
		return nil, err
	}
	if req.FromRepository {
		return n.getFromRepository(ctx, req)
	}
	if req.IsPrefetch() {
		return n.prefetch(ctx, req)
	}
	if !req.Purpose.May(purpose.MakePermanent) || req.Provisional {
		return n.getUnrequested(ctx, req)
	}
	if !t.Kind.Immutable() {
		return n.documents.DespiteOutage(ctx, req, n.documents.Get)
	}
	obj, err := n.getImmutable(ctx, req)
	if err == nil && req.Import != nil {
		n.restoreProof(ctx, req, obj)
	}
	return obj, err
}

// restoreProof lets an offline node recover the lost checksum proof of obj from the import req, if that has it.
func (n *Node) restoreProof(ctx context.Context, req cacheapi.Request, obj *cacheapi.Object) {
	verifiedEarlier := obj.Verified && obj.Source != cacheapi.Upstream
	if db := n.fills.Database; verifiedEarlier && db != nil && n.cfg.Source.Offline() {
		_, _ = db.LookupDirect(ctx, req.Target.Module(), cacheapi.Options{Purpose: req.Purpose, Import: req.Import})
	}
}

func (n *Node) getImmutable(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	isDownload := req.Target.Kind == target.Zip && req.Purpose.May(purpose.CountAsDownload) && req.Mode != cacheapi.Peek
	if isDownload && n.cfg.Requested != nil {
		n.cfg.Requested(req.Target.String())
	}
	if obj, err := n.fills.JoinUnreplicated(ctx, req); obj != nil || err != nil {
		return obj, err
	}
	open := n.files.Open
	if req.Purpose.May(purpose.CountAsUse) && !req.Unused {
		open = n.files.Use
	}
	obj, err := open(ctx, req.Target)
	if err == nil && !req.Purpose.May(purpose.CountAsUse) {
		return obj, nil
	}
	if err == nil {
		if req.Target.Kind == target.Zip && req.Mode != cacheapi.Peek {
			n.incomplete.Use(req.Target)
		}
		n.cfg.Metrics.Answered(req.Target.Kind, cacheapi.Disk)
		return obj, nil
	}
	if unstored := n.fills.OpenUnstored(ctx, req); unstored != nil {
		return unstored, nil
	}
	// An unreadable copy must not be reported as missing.
	unreadable := !errors.Is(err, fs.ErrNotExist)
	if unreadable && !n.mayRefetch(ctx, req, err) {
		return nil, err
	}
	if req.Mode == cacheapi.Peek {
		return nil, fault.NotCached(req.Target)
	}
	obj, fillErr := n.fill(ctx, req)
	if unreadable && cacheapi.ReasonOf(fillErr) == cacheapi.NotCached {
		return nil, err
	}
	return obj, n.qualifyMiss(ctx, req, fillErr)
}

// fill serves a miss. Only a .info or .mod file can have a stand-in while its source fails.
func (n *Node) fill(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	n.documents.RecheckMissing(ctx, req)
	if req.Target.Kind == target.Zip {
		return n.fills.Get(ctx, req)
	}
	return n.documents.DespiteOutage(ctx, req, n.documents.OrProvisional(n.fills.Get))
}

// getForDocument serves an immutable object from which a document is computed.
func (n *Node) getForDocument(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.IsPrefetch() {
		return n.prefetch(ctx, req)
	}
	if !req.Purpose.May(purpose.MakePermanent) {
		return n.getUnrequested(ctx, req)
	}
	return n.getImmutable(ctx, req)
}

// mayRefetch reports whether this node may fetch an object again after failing to read its copy.
func (n *Node) mayRefetch(ctx context.Context, req cacheapi.Request, readErr error) bool {
	if ctx.Err() != nil || !route.MayFill(req.Mode) || n.routes.Isolated() {
		return false
	}
	// If the disk is dead, leave the fetch to a node that can store the result.
	return !errors.Is(readErr, store.ErrDead) || !n.routes.HasWritablePeer(req.Target)
}

// getFromRepository serves a coordinator that leaves version control to this node.
func (n *Node) getFromRepository(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	options := cacheapi.Options{Purpose: req.Purpose, Delegated: true, Revalidate: req.Revalidate, VCS: req.VCS}
	resp, err := n.cfg.Source.Fetch(ctx, req.Target, upstream.Validators{}, options)
	if err != nil {
		return nil, err
	}
	body := struct{ io.ReadCloser }{resp.Body} // a body that can seek would count as verified
	return &cacheapi.Object{Size: resp.Size, Age: resp.Age, Source: cacheapi.Upstream, TagMoved: resp.TagMoved, Body: body}, nil
}

// qualifyMiss returns err, which it marks as Uncertain if it is a miss that does not speak for other nodes.
func (n *Node) qualifyMiss(ctx context.Context, req cacheapi.Request, err error) error {
	miss, ok := errors.AsType[*cacheapi.Error](err)
	isMiss := ok && miss.Reason == cacheapi.NotCached
	if !isMiss || req.Mode == cacheapi.Peek || n.fills.Cluster == nil {
		return err
	}
	defer local.BeginDiskWait(ctx)() // IsMissUncertain reads the index
	qualified := *miss
	qualified.Uncertain = miss.Uncertain || n.fills.Cluster.IsMissUncertain(req.Target)
	return &qualified
}

// Renew makes t's coordinator fetch t from upstream immediately, for the refresh order with the
// given number. It returns the document and whether it changed. The body is nil for an @latest that
// is purged or not cached (clients rarely request @latest). Errors are as for Get.
func (n *Node) Renew(ctx context.Context, t target.Target, number uint64) (body []byte, changed bool, err error) {
	return n.documents.Renew(ctx, t, number, n.Get)
}

// Paths returns the node's knowledge of import paths.
func (n *Node) Paths() pkgpath.Paths { return n.documents }

// Name adds m to its module's version list, unless m is a pseudo-version or +incompatible. Call
// Name for cached versions that did not come from upstream, such as imports.
func (n *Node) Name(ctx context.Context, m module.Version) { n.documents.Name(ctx, m) }

// Take stores obj, another node's copy of t, and closes its body. It never replaces an immutable
// object or a newer document. It verifies a zip or go.mod against the checksum database unless the
// other node has done so. It does not report a failure to write a document.
func (n *Node) Take(ctx context.Context, t target.Target, obj *cacheapi.Object) error {
	return n.take(ctx, t, obj, false)
}

// Replace is like Take, but overwrites the local copy of an immutable object, to repair it or
// resolve a conflict. It verifies obj even if the other node claims to have done so. store.Disk
// quarantines a module file that is replaced with different content.
func (n *Node) Replace(ctx context.Context, t target.Target, obj *cacheapi.Object) error {
	obj.Verified = false
	return n.take(ctx, t, obj, true)
}

func (n *Node) take(ctx context.Context, t target.Target, obj *cacheapi.Object, replace bool) (err error) {
	defer work.Recover(ctx, n.cfg.Logger, "taking "+t.Describe(), &err, "key", t.String())
	defer obj.Body.Close()
	if err := n.cfg.Purges.Check(t.String()); err != nil {
		return err
	}
	switch {
	case t.Kind.Sumdb() && !t.Kind.Immutable():
		return fmt.Errorf("objects of kind %s cannot be replicated", t.Kind)
	case t.Kind.Sumdb() && n.database(t.DB) == nil:
		return fmt.Errorf("checksum database %s is not served by this proxy", t.DB)
	case t.Kind.Immutable():
		return n.fills.Take(ctx, t, obj, replace)
	default:
		return n.documents.Take(ctx, t, obj)
	}
}

// TakeHot is like Take, but stores obj in Config.Hot. t must be a .info, .mod or .zip file.
func (n *Node) TakeHot(ctx context.Context, t target.Target, obj *cacheapi.Object) error {
	return n.fills.TakeHot(ctx, t, obj)
}

// Vet reports whether the checksum database confirms that t has the hash h1. It returns false and
// nil if no database covers t. The error has the reason cacheapi.Mismatch if the database has a
// different hash; any other error means that the lookup failed.
func (n *Node) Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error) {
	return n.fills.Vet(ctx, t, h1)
}
