package bundle

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// proofSet holds the checksum database files of a new bundle.
type proofSet struct {
	mu    sync.Mutex // for concurrent calls of add
	files map[string][]byte
	head  []byte // of the largest tree
}

func (p *proofSet) add(t target.Target, data []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.files[t.String()] != nil {
		return
	}
	p.files[t.String()] = data
	if t.Kind == target.SumdbLookup {
		_, _, head, _ := tlog.ParseRecord(data)
		p.head = treelink.Newer(p.head, head)
	}
}

// writeTo writes the lookups and then the tiles. The first header has the tree head.
func (p *proofSet) writeTo(b *bundler) error {
	comment := encodeHead(p.head)
	for _, name := range slices.Sorted(maps.Keys(p.files)) {
		if err := b.addProof(name, p.files[name], comment); err != nil {
			return err
		}
		comment = ""
	}
	return nil
}

// needingProofs returns the modules that have a file or record that the earlier bundles lack, and reports the others as done.
// Their proofs are packed in full, because the earlier bundles may be imported later or never.
func (x *Exporter) needingProofs(modules []module.Version, targets []target.Target, b *bundler, report *reporter) (needing []module.Version) {
	if x.spec.Off() {
		return nil
	}
	packed := map[module.Version]bool{}
	for _, t := range targets {
		packed[t.Module()] = packed[t.Module()] || !b.has(t)
	}
	for _, m := range modules {
		if t, err := target.ForLookup(x.spec.Name, m); err == nil && b.has(t) && !packed[m] {
			report.done(t, true, 0, nil)
		} else {
			needing = append(needing, m)
		}
	}
	return needing
}

// link adds the tiles that link the proofs to the trees of earlier exports, of the --since bundles and of --link.
// Only a failure of --link is an error: the bundle may be usable without the others.
func (x *Exporter) link(ctx context.Context, nodes objectGetter, p *proofSet, since [][]byte) error {
	if p.head == nil && len(x.Link) == 0 {
		return nil
	}
	db, read := x.spec.Name, x.proofReader(ctx, nodes)
	known, err := treelink.Sync(ctx, x.peers, x.nodesUp(), &ringmodv1.SyncTreesRequest{Trees: treelink.Merge(db), Estimate: true})
	own := []*ringmodv1.ExportedTrees{{Head: p.head}}
	for _, head := range since {
		if !treelink.IsSigned(head, x.spec.Key) {
			continue
		}
		// A recorded head is permanent, so it must match the cluster's tiles.
		_, sinceErr := treelink.Tiles(ctx, head, []int64{treelink.Size(head)}, 1, read)
		if err = cmp.Or(err, sinceErr); sinceErr == nil {
			own = append(own, &ringmodv1.ExportedTrees{Head: head})
		}
	}
	if len(x.Link) > 0 {
		head, err := x.headForLinks(ctx, treelink.Newer(known.GetLatest(), known.GetTrees().GetHead()), read)
		if err != nil {
			return err
		}
		own = append(own, &ringmodv1.ExportedTrees{Head: head, Sizes: x.Link})
	}
	trees := treelink.Merge(db, append(own, known.GetTrees())...)
	// Of two concurrent exports, at least one finds the other in this response.
	recorded, recordErr := treelink.Sync(ctx, x.peers, x.nodesUp(), &ringmodv1.SyncTreesRequest{Trees: trees})
	trees = treelink.Merge(db, trees, recorded.GetTrees())

	add := func(sizes []int64) error {
		tiles, err := treelink.Tiles(ctx, trees.GetHead(), sizes, x.Parallel, read)
		for path, data := range tiles {
			p.files["sumdb/"+db+"/"+path] = data
		}
		return err
	}
	// The bundle may name the newest head only if its records are linked to it.
	ownErr := add(slices.Concat([]int64{treelink.Size(p.head)}, x.Link))
	if ownErr != nil && len(x.Link) > 0 {
		return fmt.Errorf("--link: %w", ownErr)
	}
	if ownErr == nil {
		p.head = trees.GetHead()
		err = cmp.Or(err, add(treelink.Merge(db, own...).GetSizes()), add(trees.GetSizes())) // the record drops the oldest trees
	}
	if err := cmp.Or(err, recordErr, ownErr); err != nil && ctx.Err() == nil {
		fmt.Fprintf(x.ErrOut, "ringmod: checksum proofs are not linked to all other bundles, so import may require another export: %s\n",
			admincmd.Sanitize(err.Error()))
	}
	return ctx.Err()
}

// headForLinks returns a signed head whose tree contains those of --link. known may be nil.
func (x *Exporter) headForLinks(ctx context.Context, known []byte, read func(string) ([]byte, error)) ([]byte, error) {
	size := slices.Max(x.Link)
	if treelink.Size(known) >= size {
		return known, nil
	}
	// A node reuses its head for a minute, unless it receives a request for a tile beyond it.
	if _, err := read(tlog.TileForIndex(8, tlog.StoredHashIndex(0, size-1)).Path()); err != nil {
		return nil, fmt.Errorf("--link %d: %w", size, err)
	}
	resp, _ := treelink.Sync(ctx, x.peers, x.nodesUp(), &ringmodv1.SyncTreesRequest{Trees: treelink.Merge(x.spec.Name)})
	head, _ := read("latest") // in case no node responded to that
	if head = treelink.Newer(head, resp.GetLatest()); treelink.Size(head) < size {
		return nil, fmt.Errorf("--link %d: the cluster has no tree head of that size yet; retry in a minute", size)
	}
	return head, nil
}

// proofReader returns a function that reads a path of the checksum database. After a timeout, it reads only
// cached files, so that an outage does not delay each link.
func (x *Exporter) proofReader(ctx context.Context, nodes objectGetter) func(path string) ([]byte, error) {
	var timedOut atomic.Bool
	return func(path string) ([]byte, error) {
		t, err := target.ForSumdb(x.spec.Name, path)
		if err != nil {
			return nil, err
		}
		req := cacheapi.Request{Target: t, Mode: cacheapi.AllowFill}
		if timedOut.Load() {
			req.Mode = cacheapi.OnlyIfCached
		}
		obj, err := nodes.Get(ctx, req)
		if cacheapi.ReasonOf(err) == cacheapi.Slow {
			timedOut.Store(true)
		}
		return cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
	}
}
