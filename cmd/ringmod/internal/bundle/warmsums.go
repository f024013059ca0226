package bundle

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	ownsumdb "github.com/ringmod/ringmod/node/sumdb"
)

// A go command proves each record of a checksum database with tiles that depend on how
// large the tree was when the record was fetched, and on how large it was for those
// that it has seen before. To hold all of them it is not enough to ask for the records.

// record is a lookup as it is held.
type record struct {
	module.Version

	treeSize int64 // records that the tree of its head has
}

func (s *sumdbReader) lookup(ctx context.Context, t target.Target, m module.Version) (record, int64, error) {
	data, err := s.read(ctx, t)
	return record{m, treeSize(data)}, int64(len(data)), err
}

// treeSize returns how many records the tree has whose signed head ends a lookup, 0 where there is none.
func treeSize(lookup []byte) int64 {
	_, _, head, _ := tlog.ParseRecord(lookup)
	tree, _ := tlog.ParseTree(head)
	return tree.N
}

// prove does what go commands will do: one that begins with a record, for each size of
// the tree, and one that begins with the newest and goes through all.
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

// sums reads a checksum database from a cluster.
type sumdbReader struct {
	nodes  objectGetter
	spec   ownsumdb.Spec
	onRead func(t target.Target, data []byte) // called with all that was read; may be nil
	has    func(t target.Target) bool         // tells what was there before; nil: all was
}

// objects is where files come from; *cluster.Cluster is it.
type objectGetter interface {
	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
}

// readSmall reads a file that is no zip.
func readSmall(ctx context.Context, nodes objectGetter, t target.Target) ([]byte, error) {
	obj, err := nodes.Get(ctx, cache.Request{Target: t, Mode: cache.AllowFill})
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	return io.ReadAll(io.LimitReader(obj.Body, 16<<20))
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

// sumsClient is a sumdb.ClientOps that knows nothing in the beginning.
type sumdbOps struct {
	*sumdbReader

	ctx context.Context //nolint:containedctx // sumdb.ClientOps has none

	mu     sync.Mutex
	latest []byte
}

func (c *sumdbOps) ReadRemote(path string) ([]byte, error) {
	t, err := target.Parse("sumdb/" + c.spec.Name + path)
	if err != nil {
		return nil, err
	}
	return c.read(c.ctx, t)
}

func (c *sumdbOps) ReadConfig(file string) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if file == "key" {
		return []byte(c.spec.Key), nil
	}
	return c.latest, nil
}

func (c *sumdbOps) WriteConfig(_ string, old, latest []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !bytes.Equal(old, c.latest) {
		return sumdb.ErrWriteConflict
	}
	c.latest = latest
	return nil
}

func (c *sumdbOps) ReadCache(string) ([]byte, error) { return nil, fs.ErrNotExist }

func (c *sumdbOps) WriteCache(string, []byte) {}

func (c *sumdbOps) Log(string) {}

// SecurityError implements sumdb.ClientOps: the client's own error says as much.
func (c *sumdbOps) SecurityError(string) {}
