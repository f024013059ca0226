package node

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// headTTL is how long callers may cache a checksum database's latest tree head.
const headTTL = time.Minute

func (n *Node) getSumdb(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	db := n.database(t.DB)
	if db == nil {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "checksum database " + t.DB + " is not served by this proxy"}
	}
	if n.files.IsPrivate(t) {
		// The form works in POSIX shells and PowerShell, and keeps the client's patterns.
		pattern := privacy.Patterns(n.files.Private).Matching(t.Path)
		fix := `go env -w "GONOSUMDB=` + pattern + `,$(go env GONOSUMDB)" # if your environment sets GONOSUMDB, add ` + pattern + " there instead"
		return nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: t.Path + " matches --private on this proxy, so it is not looked up in a checksum database; run: " + fix}
	}
	if t.Kind.Immutable() {
		open := n.files.Use
		if req.Unused {
			open = n.files.Open
		}
		obj, err := open(ctx, t)
		if err == nil || !errors.Is(err, fs.ErrNotExist) {
			return obj, err
		}
		if err := n.jobs.CachedNotFound(t); err != nil && req.Import == nil && req.Mode != cacheapi.Coordinate { // another node may be awaiting a late record
			return nil, err
		}
	}
	if !route.MayFill(req.Mode) {
		return nil, fault.NotCached(t)
	}
	if err := n.paceLookup(ctx, req); err != nil {
		return nil, err
	}
	options := cacheapi.Options{Purpose: req.Purpose, Import: req.Import}
	if req.IsPrefetch() { // the prefetch has low priority until a client waits for the same lookup
		options.Demand = context.WithoutCancel(ctx)
	}
	requested := time.Now()
	data, err := n.readSumdb(ctx, db, req, options)
	if err != nil {
		// Record failures only for lookups, because a missing tile may exist a moment later.
		isCached := req.Purpose.May(purpose.ShareFailure) || (req.Purpose.May(purpose.ShareResult) && cacheapi.ReasonOf(err).Missing())
		if t.Kind == target.SumdbLookup && isCached {
			n.jobs.RecordFailure(t, err, requested)
		}
		return nil, err
	}
	obj := n.files.Object(t, local.Small{Data: data}, cacheapi.Upstream)
	if t.Kind == target.SumdbLatest {
		obj.TTL = headTTL
	}
	return obj, nil
}

// readSumdb is like fetchSumdb, but gives a client another region's copy if the database is unavailable. This node
// could not always verify that copy, because the proof may need tiles that no node has. The sender has verified it.
func (n *Node) readSumdb(ctx context.Context, db *sumdb.DB, req cacheapi.Request, o cacheapi.Options) ([]byte, error) {
	read := func(ctx context.Context) ([]byte, error) { return fetchSumdb(ctx, db, req, o) }
	mayCopy := route.MayForward(req) && req.Purpose.May(purpose.UseSubstitute)
	if !mayCopy || !req.Target.Kind.Immutable() {
		return read(ctx)
	}
	failover := n.routes.Failover()
	failover.IsAwaited = func() bool { return true }
	return failover.ReadOrCopy(ctx, req.Target, read)
}

func fetchSumdb(ctx context.Context, db *sumdb.DB, req cacheapi.Request, o cacheapi.Options) ([]byte, error) {
	switch t, mode := req.Target, req.Mode; {
	case t.Kind == target.SumdbLookup && mode == cacheapi.Coordinate:
		return db.LookupDirect(ctx, t.Module(), o)
	case t.Kind == target.SumdbLookup:
		return db.Lookup(ctx, t.Module(), o)
	case mode == cacheapi.Coordinate && req.Import == nil:
		return db.Relay(ctx, t)
	case t.Kind == target.SumdbTile:
		return db.Tile(ctx, t, o)
	default:
		return db.Latest(ctx, o)
	}
}

func (n *Node) database(name string) *sumdb.DB {
	for _, db := range n.cfg.Databases {
		if db.Name() == name {
			return db
		}
	}
	return nil
}

// ChecksumFiles stores a checksum database's lookups, tiles and tree heads in the node's store. It
// implements sumdb.Files and sumdb.Heads.
type ChecksumFiles struct {
	Store     store.Store
	Documents store.Documents
	Writes    *local.WriteBehind
}

// ReadFile returns a stored lookup or tile, or fs.ErrNotExist.
func (c *ChecksumFiles) ReadFile(ctx context.Context, name string) ([]byte, error) {
	if data, _, ok := c.Writes.Pending(name); ok {
		return data, nil
	}
	obj, err := c.Store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	c.Store.Use(name)
	return cacheapi.ReadAtMost(&cacheapi.Object{Size: obj.Size, Body: obj.File}, nil, cacheapi.MaxText)
}

// WriteFile stores a verified lookup or tile. The write is asynchronous, except during an import,
// because the import must report whether the file was stored.
func (c *ChecksumFiles) WriteFile(ctx context.Context, name string, data []byte, o cacheapi.Options) error {
	if o.Import != nil {
		return local.Put(c.Store, name, local.Small{Data: data})
	}
	return c.Writes.Put(ctx, name, data, store.Proof{})
}

// Head returns the last stored signed tree head of db, or fs.ErrNotExist.
func (c *ChecksumFiles) Head(db string) ([]byte, error) {
	doc, err := c.Documents.Document(headName(db))
	return doc.Body, err
}

// SetHead stores a newer signed tree head of db. It also writes the empty "supported" file, which
// the go command needs to read lookups and tiles when GOPROXY is the store's objects directory.
func (c *ChecksumFiles) SetHead(db string, msg []byte) error {
	if _, err := c.Store.Stat("sumdb/" + db + "/supported"); err != nil {
		if err := c.Writes.Put(context.Background(), "sumdb/"+db+"/supported", []byte{}, store.Proof{}); err != nil {
			return err
		}
	}
	return c.Documents.PutDocument(headName(db), store.Document{Body: msg, Fetched: time.Now()})
}

func headName(db string) string { return "sumdb/" + db + "/latest" }
