package admin

import (
	"bytes"
	"context"
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// bundleHead is the signed head of the tree that the tiles of a bundle belong to.
type bundleHead struct {
	database string
	signed   []byte
}

// mergeHeads advances this node's tree heads to those of the other nodes, and then to those of the bundles.
// Otherwise, two nodes could accept bundles that no go command can verify together.
func (i *importer) mergeHeads(ctx context.Context, proofs []target.Target) {
	seen := map[string]bool{}
	for _, t := range proofs {
		if seen[t.DB] {
			continue
		}
		seen[t.DB] = true
		req := &ringmodv1.SyncTreesRequest{Trees: &ringmodv1.ExportedTrees{Database: t.DB}}
		for _, r := range fanout.All(ctx, i.otherNodeIDs(), fanout.Call[*ringmodv1.SyncTreesResponse]{
			Conns: i.cfg.Conns, Timeout: callTimeout,
			Remote: fanout.Unary(ringmodv1.NewBundleServiceClient, ringmodv1.BundleServiceClient.SyncTrees, req),
		}) {
			if signed := r.Value.GetLatest(); len(signed) > 0 {
				_, _ = i.mergeHead(ctx, bundleHead{t.DB, signed}) // a failure is not the fault of this import
			}
		}
	}
	for _, h := range i.proofs.heads {
		// A missing link is reported for the records that need it.
		if t, err := i.mergeHead(ctx, h); cacheapi.ReasonOf(err) == cacheapi.Mismatch {
			i.storeAndReport(ctx, t, func() (bool, error) { return false, err })
		}
	}
	i.proofs.heads = nil
}

func (i *importer) mergeHead(ctx context.Context, h bundleHead) (target.Target, error) {
	latest, err := target.ForSumdb(h.database, "latest")
	if err != nil {
		return latest, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(h.signed)), nil }
	file := &importedFile{proofs: i.proofs.supply, target: latest, open: open, size: int64(len(h.signed))}
	_, err = i.get(ctx, latest, &cacheapi.Import{Open: file.supply, HasProofs: true}, nil)
	return latest, err
}
