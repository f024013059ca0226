package edge

import (
	"context"
	"io/fs"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
)

// openDatabases creates the checksum database clients. The tiles that a go command needs depend on the
// order of its lookups, so storing only the requested ones would not be enough.
func (c *Cache) openDatabases() {
	var all []*sumdb.DB
	for _, spec := range c.cfg.Databases {
		if db, err := sumdb.New(sumdb.Config{Spec: spec, Fetch: proofs{c}.fetch, Files: proofs{c}, Heads: proofs{c}, Logger: c.cfg.Logger}); err == nil {
			all = append(all, db)
		}
	}
	c.databases.Store(&all)
}

// database returns the client that serves t, or nil.
func (c *Cache) database(t target.Target) *sumdb.DB {
	for _, db := range *c.databases.Load() {
		if db.Name() == t.DB && t.Kind.Immutable() && c.Available() {
			return db
		}
	}
	return nil
}

// getProven serves a record or a tile.
func (c *Cache) getProven(ctx context.Context, db *sumdb.DB, req cacheapi.Request) (_ *cacheapi.Object, err error) {
	var data []byte
	stored := c.read(ctx, req.Target.String())
	if req.Target.Kind == target.SumdbLookup {
		data, err = db.Lookup(ctx, req.Target.Module(), cacheapi.Options{})
	} else {
		data, err = db.Tile(ctx, req.Target, cacheapi.Options{})
	}
	if err != nil && c.cfg.Connected() { // the nodes may lack a tile that only the edge's tree head needs
		return c.cfg.Get(ctx, req)
	}
	if err != nil {
		return nil, err
	}
	obj := inMemory(data)
	if stored.Object == nil {
		obj.Source = cacheapi.Peer
	}
	return obj, nil
}

// proofs fetches checksum database files from the nodes, and implements sumdb.Files and sumdb.Heads.
type proofs struct{ *Cache }

func (p proofs) fetch(ctx context.Context, t target.Target, _ cacheapi.Options) ([]byte, error) {
	got, err := p.getBuffered(ctx, cacheapi.Request{Target: t})
	return got.data, err
}

func (p proofs) ReadFile(ctx context.Context, name string) ([]byte, error) {
	if got := p.read(ctx, name); got.Object != nil {
		return got.data, nil
	}
	return nil, fs.ErrNotExist
}

func (p proofs) WriteFile(_ context.Context, name string, data []byte, _ cacheapi.Options) error {
	p.queue(&write{state: p.stateFor(name), name: name, data: data})
	return nil
}

func (p proofs) Head(db string) ([]byte, error) {
	return p.ReadFile(context.Background(), headName(db))
}

func (p proofs) SetHead(db string, msg []byte) error {
	return p.WriteFile(context.Background(), headName(db), msg, cacheapi.Options{})
}

func headName(db string) string { return "sumdb/" + db + "/latest" + headSuffix }
