package bundle

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	ownsumdb "github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
)

// The tiles that the go command needs to verify a checksum database lookup depend on the tree sizes
// in that lookup and in earlier ones. This file replays the verification to fetch those tiles.

// record describes a cached checksum database lookup.
type record struct {
	module.Version

	treeSize int64 // size of the signed tree in the lookup response
}

func (s *sumdbReader) lookup(ctx context.Context, t target.Target, m module.Version) (record, int64, error) {
	data, err := s.read(ctx, t)
	return record{m, treeSize(data)}, int64(len(data)), err
}

// treeSize returns the size of the signed tree in a lookup response, or 0 if it is malformed.
func treeSize(lookup []byte) int64 {
	_, _, head, _ := tlog.ParseRecord(lookup)
	tree, _ := tlog.ParseTree(head)
	return tree.N
}

// fetchTiles fetches the tiles that the records need, by verifying them as the go command does. The
// tiles depend on a client's earlier lookups, so it uses both a new client for each tree size and
// one shared client that looks up all records, newest first.
func (s *sumdbReader) fetchTiles(ctx context.Context, records []record) error {
	slices.SortStableFunc(records, func(a, b record) int { return cmp.Compare(b.treeSize, a.treeSize) })
	shared := s.client(ctx)
	for i, r := range records {
		if i == 0 || r.treeSize != records[i-1].treeSize {
			if _, err := s.client(ctx).Lookup(r.Path, r.Version.Version); err != nil {
				return fmt.Errorf("%s: %w", r.Version, err)
			}
		}
		if _, err := shared.Lookup(r.Path, r.Version.Version); err != nil {
			return fmt.Errorf("%s: %w", r.Version, err)
		}
	}
	return nil
}

// sumdbReader reads a checksum database through a cluster.
type sumdbReader struct {
	nodes  objectGetter
	spec   ownsumdb.Spec
	onRead func(t target.Target, data []byte) // optional; called with each file that is read
	has    func(t target.Target) bool         // reports whether a file that has been read counts as already present
}

type objectGetter interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
}

// readSmall reads up to 16 MiB of an object. It must not be used for zips.
func readSmall(ctx context.Context, nodes objectGetter, t target.Target) ([]byte, error) {
	obj, err := nodes.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill})
	return cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
}

func (s *sumdbReader) read(ctx context.Context, t target.Target) ([]byte, error) {
	data, err := readSmall(ctx, s.nodes, t)
	if err == nil && s.onRead != nil {
		s.onRead(t, data)
	}
	return data, err
}

func (s *sumdbReader) client(ctx context.Context) *sumdb.Client {
	return sumdb.NewClient(&sumdbOps{sumdbReader: s, ctx: ctx})
}

// sumdbOps implements sumdb.ClientOps. It stores nothing: each client keeps its latest tree in memory.
type sumdbOps struct {
	*sumdbReader

	ctx context.Context //nolint:containedctx // the methods of sumdb.ClientOps take no context
}

func (c *sumdbOps) ReadRemote(path string) ([]byte, error) {
	t, err := target.Parse("sumdb/" + c.spec.Name + path)
	if err != nil {
		return nil, err
	}
	return c.read(c.ctx, t)
}

func (c *sumdbOps) ReadConfig(file string) ([]byte, error) {
	if file == "key" {
		return []byte(c.spec.Key), nil
	}
	return nil, nil
}

func (c *sumdbOps) WriteConfig(string, []byte, []byte) error { return nil }

func (c *sumdbOps) ReadCache(string) ([]byte, error) { return nil, fs.ErrNotExist }

func (c *sumdbOps) WriteCache(string, []byte) {}

func (c *sumdbOps) Log(string) {}

// SecurityError does nothing, because the client also returns an error.
func (c *sumdbOps) SecurityError(string) {}
