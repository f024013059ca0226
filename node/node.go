// Package node implements a cache node, which serves stored module versions and fetches missing ones.
//
// It dispatches each request to one of these packages. Each imports only those listed below it:
//
//   - internal/serve exposes a node over gRPC.
//   - internal/document serves mutable data: version lists, @latest and queries.
//   - internal/fill fetches, verifies and stores immutable objects, once for all concurrent requests.
//   - internal/route selects the nodes to try before upstream.
//   - internal/jobs runs fills and refreshes and caches their failures.
//   - internal/local reads and writes local objects, including pending writes.
//   - internal/fault defines a node's errors.
//
// # Guarantees
//
//   - A caller never receives all of an unverified object. The last 64 KiB of a zip are withheld
//     until its length, structure and checksum are verified. Small objects are withheld entirely.
//   - NotFound and Gone come from upstream. The node that received them caches them for 60 seconds
//     and 10 minutes respectively, and passing them on never extends that time. No other failure
//     is cached as a missing module.
//   - A fill belongs to the node, not to the caller that started it. Cache hits never wait for a
//     fill, and a request for a .info or .mod file never fetches a zip.
//   - With Config.Copier, a response from a fill completes only after a second node has the object,
//     unless no node accepts it.
//   - Purged versions (Config.Purges) are not served, listed or considered for @latest. Their
//     checksum database records remain.
//   - A full or failing disk does not fail requests. Fetched objects are still served, zips from
//     memory up to a total of Config.Spool; a larger zip fails with Busy. A zip that is evicted
//     right after it is stored is read from the fill's open file.
//   - New objects do not wait for a hung disk. A call that does wait for it sends no heartbeats, so
//     the caller fails over to another node. Abandon ends fills and refreshes that are stuck on it.
//   - Private module paths are never sent to a checksum database.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/document"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/fill"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/verify"
)

// DefaultFills is how many fills run at once.
const DefaultFills = 64

// Config says what a Node works with.
type Config struct {
	Store     store.Store
	Documents store.Documents
	Upstream  Upstream
	Archive   Archive // where the cluster keeps everything; nil = there is none
	Peers     Peers   // the other nodes of the cluster; nil = there are none
	Purges    Purges  // nil = nothing is purged
	// Inventories returns the files of a module on other nodes. If it is nil, an offline node with Peers serves its last list.
	Inventories document.Inventories
	// Refreshes are the orders to ask upstream again; nil = there are none but those that
	// requests tell of.
	Refreshes *refresh.Orders
	// Databases are the checksum databases by preference: the first verifies
	// what is filled. None: nothing is verified but form and length.
	Databases []*sumdb.DB
	Copier    Copier                 // waited for before an object counts as stored; nil = it is not
	Verified  func(m module.Version) // called with each zip that is fetched, before a caller has all of it; must not block; nil = not called
	Hot       Area                   // for what others own and many ask for; nil = there is none
	Writes    *WriteBehind           // shared with the databases; nil = one of its own
	Verifier  *verify.Verifier
	// Used tells when a version was asked for last, and about how often lately, as
	// store.Disk does. nil = not known.
	Used func(name string) (last time.Time, recent float64)
	// Readahead: what no client waits for yet is fetched, too, where upstreams and disk have room.
	Readahead bool
	Usage     func() store.Usage // of the disk; nil = it has room
	Private   string             // GOPRIVATE patterns
	Fills     int                // concurrent fills; 0 = DefaultFills
	Spool     int64              // bytes of memory for zips that the disk does not take; 0 = DefaultSpool
	Metrics   *Metrics           // nil = not measured
	Logger    *slog.Logger       // nil = silent
}

// Node answers requests. Its methods may be called concurrently.
type Node struct {
	cfg       Config
	files     *local.Files
	jobs      *jobs.Jobs
	routes    *route.Routes
	fills     *fill.Fills
	documents *document.Documents
}

// New returns a node. It does no I/O.
func New(cfg Config) *Node {
	cfg.setDefaults()
	n := &Node{cfg: cfg, files: &local.Files{Store: cfg.Store, Hot: cfg.Hot, Writes: cfg.Writes, Private: cfg.Private, Log: cfg.Logger}}
	n.jobs = jobs.New(cfg.Fills, cfg.Refreshes, cfg.Metrics, cfg.Logger)
	n.routes = &route.Routes{Upstream: cfg.Upstream, Peers: cfg.Peers, Archive: cfg.Archive, Jobs: n.jobs, Log: cfg.Logger}
	fillCfg := fill.Config{
		Files: n.files, Jobs: n.jobs, Routes: n.routes, Verifier: cfg.Verifier, Copier: cfg.Copier,
		Purged: cfg.Purges.Check, Verified: cfg.Verified, Spool: cfg.Spool, Log: cfg.Logger,
		CheckPrefetchSpace: func(size int64) error { return cfg.Usage().Spare(size) }, ReadOnly: func() bool { return cfg.Usage().ReadOnly },
	}
	if len(cfg.Databases) > 0 {
		fillCfg.Database = cfg.Databases[0]
	}
	n.fills = fill.New(fillCfg)
	n.documents = document.New(document.Config{
		Store: cfg.Documents, Files: n.files, Jobs: n.jobs, Routes: n.routes, Purges: cfg.Purges, Object: n.getImmutable, Log: cfg.Logger,
		Inventories: cfg.Inventories,
	})
	return n
}

// complete fills in what was left out.
func (cfg *Config) setDefaults() {
	cfg.Fills = cmp.Or(cfg.Fills, DefaultFills)
	cfg.Spool = cmp.Or(cfg.Spool, DefaultSpool)
	if cfg.Purges == nil {
		cfg.Purges = noPurges{}
	}
	cfg.Refreshes = cmp.Or(cfg.Refreshes, refresh.New())
	if cfg.Used == nil {
		cfg.Used = func(string) (time.Time, float64) { return time.Time{}, 0 }
	}
	if cfg.Usage == nil {
		cfg.Usage = func() store.Usage { return store.Usage{} }
	}
	if cfg.Metrics == nil {
		cfg.Metrics = NewMetrics(nil)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Verifier == nil {
		cfg.Verifier = verify.New(0)
	}
	if cfg.Writes == nil {
		cfg.Writes = NewWriteBehind(cfg.Store, cfg.Logger)
	}
}

// noPurges is where nothing is purged.
type noPurges struct{ resolve.None }

func (noPurges) Wait(context.Context) error { return nil }

// Run blocks until ctx is done, then lets the fills that run finish for at most
// grace, ends the others, and returns when everything verified is stored. What
// is asked meanwhile is answered from what is held. Another Run with less grace
// hastens the first.
func (n *Node) Run(ctx context.Context, grace time.Duration) error {
	n.jobs.Run(ctx, grace)
	n.cfg.Writes.Wait()
	return nil
}

// Drop ends what runs for targets that have just been purged. Its followers learn why,
// and what it has brought is not stored.
func (n *Node) Drop(purged func(name string) bool) { n.fills.Drop(purged) }

// Abandon ends all fills and refreshes that run, as the disk cannot be read: they may wait
// for it for as long as it hangs. Their followers ask another node.
func (n *Node) Abandon() {
	n.documents.Abandon()
	n.fills.Abandon()
}

// Fills returns how many fills run or wait for their turn.
func (n *Node) Fills() int { return n.fills.Running() }

// Get answers req. Errors are *cache.Error. The caller closes the body.
func (n *Node) Get(ctx context.Context, req cache.Request) (*cache.Object, error) {
	t := req.Target
	n.cfg.Refreshes.Learn(t.Path, req.Refresh)
	forwardedLookup := t.Kind == target.SumdbLookup && req.Mode == cache.Coordinate
	if req.Ahead && !forwardedLookup && (t.Kind.Sumdb() || !t.Kind.Immutable()) {
		return nil, fault.NotPrefetchable(t)
	}
	if t.Kind.Sumdb() { // which is never purged
		return n.getSumdb(ctx, req)
	}
	if err := n.cfg.Purges.Wait(ctx); err != nil {
		return nil, err
	}
	if err := n.cfg.Purges.Check(t.String()); err != nil {
		return nil, err
	}
	if req.Ahead {
		return n.prefetch(ctx, req)
	}
	if t.Kind.Immutable() {
		return n.getImmutable(ctx, req)
	}
	return n.documents.UnlessPackage(ctx, req, n.documents.Get)
}

// object answers an immutable object of a module version.
func (n *Node) getImmutable(ctx context.Context, req cache.Request) (*cache.Object, error) {
	if obj, err := n.fills.JoinUnreplicated(ctx, req); obj != nil || err != nil {
		return obj, err
	}
	obj, err := n.files.Open(ctx, req.Target)
	if err == nil && req.Ahead {
		return obj, nil
	}
	if err == nil {
		n.cfg.Metrics.Answered(req.Target.Kind, cache.Disk)
		return obj, nil
	}
	if unstored := n.fills.OpenUnstored(ctx, req); unstored != nil {
		return unstored, nil
	}
	// A copy that cannot be read is no absence, but upstream may have another. What a dead disk
	// would not keep is for another node to fetch.
	unreadable := !errors.Is(err, fs.ErrNotExist)
	if unreadable && (ctx.Err() != nil || !route.MayFill(req.Mode) || n.routes.Isolated() || errors.Is(err, store.ErrDead) && n.routes.HasWritablePeer(req.Target)) {
		return nil, err
	}
	if req.Mode == cache.Peek {
		return nil, fault.NotCached(req.Target)
	}
	obj, fillErr := n.documents.UnlessPackage(ctx, req, n.fills.Get)
	if unreadable && cache.ReasonOf(fillErr) == cache.NotCached {
		return nil, err
	}
	return obj, fillErr
}

// Renew has the coordinators ask upstream for t at once, under that order, and returns
// what they have got, and whether that is something new. A @latest that no coordinator has
// is not asked for: most modules are used without. Errors are *cache.Error.
func (n *Node) Renew(ctx context.Context, t target.Target, number uint64) (body []byte, changed bool, err error) {
	return n.documents.Renew(ctx, t, number, n.Get)
}

// Name has the list of m's module name m, which is held though it did not come from upstream.
func (n *Node) Name(ctx context.Context, m module.Version) { n.documents.Name(ctx, m) }

// Take stores t as obj, which another node of the region holds, and closes obj. What
// is here stays: a copy is never replaced by another one, nor a document by an
// older one. As with fills, what no checksum database has confirmed there, and one
// covers here, is verified first. When it returns nil, t is stored, or was about to
// be already.
func (n *Node) Take(ctx context.Context, t target.Target, obj *cache.Object) error {
	return n.take(ctx, t, obj, false)
}

// Replace is Take for an immutable object that has won over the copy here, which has
// other bytes. What another node says of its hash is not believed. The store keeps
// what it replaces.
func (n *Node) Replace(ctx context.Context, t target.Target, obj *cache.Object) error {
	obj.Verified = false
	return n.take(ctx, t, obj, true)
}

func (n *Node) take(ctx context.Context, t target.Target, obj *cache.Object, replace bool) (err error) {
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

// TakeHot is Take for the hot area, where files of module versions may be that other
// nodes own.
func (n *Node) TakeHot(ctx context.Context, t target.Target, obj *cache.Object) error {
	return n.fills.TakeHot(ctx, t, obj)
}

// Vet shows the hash of t to the checksum database that covers it: true when that confirms
// it, a cache.Mismatch when it contradicts. Another error says that it could not be asked.
func (n *Node) Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error) {
	return n.fills.Vet(ctx, t, h1)
}
