package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"
	modsumdb "golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/sumdbtest"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const successiveBundles = 12

// airGappedSource has only the checksum database files of imports.
type airGappedSource struct{ daemon.Upstream }

func (airGappedSource) FetchSumdb(ctx context.Context, t target.Target, _ *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	if o.Import == nil {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "offline"}
	}
	body, size, err := o.Import.Open(ctx, t)
	if err != nil {
		return nil, err
	}
	return &upstream.Response{Body: body, Size: size, Source: "bundle"}, nil
}

// simBundle has the go.mod file of one public version.
type simBundle struct {
	version module.Version
	head    []byte
	proofs  map[string][]byte // by path in the database
}

func bundledMod(path string) []byte { return fmt.Appendf(nil, "module %s\n", path) }

func newGrowingLog() *sumdbtest.Log {
	return sumdbtest.New(sumdbName, func(path, version string) ([]byte, error) {
		h1, err := upstreamtest.HashMod(bundledMod(path))
		return fmt.Appendf(nil, "%s %s/go.mod %s\n", path, version, h1), err
	})
}

// exportBundles models successive exports of one cluster. The database grows between lookups, within a tile
// or across tiles of any level, and some records are exported after newer ones.
func (w offlineWorld) exportBundles() []simBundle {
	log := newGrowingLog()
	read := func(path string) ([]byte, error) {
		rec := httptest.NewRecorder()
		modsumdb.NewServer(log).ServeHTTP(rec, httptest.NewRequestWithContext(w.t.Context(), http.MethodGet, "/"+path, http.NoBody))
		if rec.Code != http.StatusOK {
			return nil, fmt.Errorf("%s: status %d", path, rec.Code)
		}
		return rec.Body.Bytes(), nil
	}
	bundles := make([]simBundle, successiveBundles)
	for i := range bundles {
		scale := int64(1) << []int{4, 8, 12, 16, 24}[w.rand.IntN(5)]
		if size := log.Grow(w.rand.Int64N(2 * scale)); w.rand.IntN(4) == 0 {
			log.Grow(scale - 1 - size%scale) // the record completes a subtree
		}
		m := module.Version{Path: fmt.Sprintf("public.test/b%02d", i), Version: "v1.0.0"}
		lookup, _ := read("lookup/" + m.String())
		b := simBundle{version: m, proofs: map[string][]byte{}}
		_, _, b.head, _ = tlog.ParseRecord(lookup)
		var mu sync.Mutex
		w.must(sumdbtest.Verify(log.Key, nil, func(path string) (_ []byte, err error) {
			mu.Lock()
			defer mu.Unlock()
			b.proofs[path[1:]], err = read(path[1:])
			return b.proofs[path[1:]], err
		}, m))
		if bundles[i] = b; i > 0 && w.rand.IntN(3) == 0 {
			bundles[i-1], bundles[i] = b, bundles[i-1]
		}
	}
	var trees *ringmodv1.ExportedTrees
	for i, b := range bundles {
		trees = treelink.Merge(sumdbName, trees, &ringmodv1.ExportedTrees{Head: b.head})
		tiles, err := treelink.Tiles(w.t.Context(), trees.GetHead(), trees.GetSizes(), 1, read)
		w.must(err)
		maps.Copy(b.proofs, tiles)
		bundles[i].head = trees.GetHead()
	}
	return bundles
}

// importBundles imports successive bundles through random nodes, in a random order. It verifies each as soon
// as it has arrived, so the later ones count as skipped.
func (w offlineWorld) importBundles() []simBundle {
	bundles := w.exportBundles()
	switch w.rand.IntN(4) {
	case 0:
	case 1:
		slices.Reverse(bundles)
	default:
		w.rand.Shuffle(len(bundles), func(i, j int) { bundles[i], bundles[j] = bundles[j], bundles[i] })
	}
	for i, b := range bundles {
		w.importBundle(w.anyOf(w.members(ring.Node)), b)
		// The first gateway is kept cold for the checks under faults, if there is another.
		gateways := w.members(ring.Gateway)
		w.checkProofs(gateways[len(gateways)-1], []simBundle{bundles[w.rand.IntN(i+1)], b}, false)
	}
	return bundles
}

func (w offlineWorld) importBundle(at *machine, b simBundle) {
	w.logEvent("%s imports %s with a tree of %d records", at.id, b.version, treelink.Size(b.head))
	stream, err := w.admin(at).Import(w.t.Context())
	w.must(err)
	head := b.head
	for _, path := range slices.Sorted(maps.Keys(b.proofs)) {
		w.must(stream.Send(&ringmodv1.ImportRequest{Target: "sumdb/" + sumdbName + "/" + path, Data: b.proofs[path], TreeHead: head, Last: true}))
		head = nil
	}
	w.must(stream.Send(&ringmodv1.ImportRequest{Target: b.version.Path + "/@v/v1.0.0.mod", Data: bundledMod(b.version.Path), Last: true}))
	w.must(stream.CloseSend())
	w.must(work.Receive(stream.Recv, func(resp *ringmodv1.ImportResponse) error {
		if resp.GetError() != nil {
			return fmt.Errorf("importing %s: %v", resp.GetTarget(), resp.GetError())
		}
		return nil
	}))
}

// checkProofs checks that a go command with the tree head of any bundle verifies all of them. If faulty
// is set, proofs may be unavailable, but never missing.
func (w offlineWorld) checkProofs(gw *machine, bundles []simBundle, faulty bool) {
	w.t.Helper()
	client := w.clients.client(gw)
	var responses, unavailable sync.Map // by path; each is requested once
	read := func(path string) ([]byte, error) {
		if data, ok := responses.Load(path); ok {
			return data.([]byte), nil
		}
		if _, ok := unavailable.Load(path); ok {
			return nil, errProofUnavailable
		}
		status, data, detail := w.requestAs("", gw.host, client, http.MethodGet, "sumdb/"+sumdbName+path, nil)
		if status == http.StatusOK {
			responses.Store(path, data)
			return data, nil
		}
		if !faulty || status != http.StatusServiceUnavailable {
			w.t.Errorf("%s: got %d %s", path, status, detail)
		}
		unavailable.Store(path, true)
		if tile, err := tlog.ParseTilePath(path[1:]); err == nil { // the client tries the full tile next, which may not exist
			tile.W = 1 << tile.H
			unavailable.Store("/"+tile.Path(), true)
		}
		return nil, errProofUnavailable
	}
	var versions []module.Version
	for _, b := range bundles {
		versions = append(versions, b.version)
	}
	module.Sort(versions) // oldest first, so that a client keeps its tree head for as long as possible
	for _, b := range bundles {
		if faulty { // a client stops at its first failure, so each has another version
			_ = sumdbtest.Verify(w.sumdb.key, bundles[0].head, read, b.version)
		} else if err := sumdbtest.Verify(w.sumdb.key, b.head, read, versions...); err != nil {
			w.t.Fatalf("with a tree of %d records: %v", treelink.Size(b.head), err)
		}
	}
}

var errProofUnavailable = errors.New("the proof is unavailable")

func TestExportedTreesOutliveTheDisksOfAllNodes(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(2)
		log, nodes := newGrowingLog(), w.members(ring.Node)
		log.Grow(5000)
		head, err := log.Signed(w.t.Context())
		w.must(err)
		add := func(trees *ringmodv1.ExportedTrees) []int64 {
			resp, err := ringmodv1.NewBundleServiceClient(w.conn(nodes[0])).SyncTrees(w.t.Context(), &ringmodv1.SyncTreesRequest{Trees: trees})
			w.must(err)
			return resp.GetTrees().GetSizes()
		}
		add(&ringmodv1.ExportedTrees{Database: sumdbName, Head: head, Sizes: []int64{1000}})
		for _, n := range slices.Backward(nodes) {
			w.kill(n)
			w.wipe(n)
			w.restart(n)
			time.Sleep(time.Minute)
		}
		if got, want := add(treelink.Merge(sumdbName)), []int64{5000, 1000}; !slices.Equal(got, want) {
			w.t.Errorf("got %v, want %v", got, want)
		}
	})
}
