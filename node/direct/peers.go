package direct

import (
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const placeTimeout = time.Second

// Place implements PeerService.Place: it returns the repository locations stored on this node.
func (d *Direct) Place(_ context.Context, req *ringmodv1.PlaceRequest) (*ringmodv1.PlaceResponse, error) {
	if _, err := target.ForModule(req.GetPath(), target.List); err != nil {
		return &ringmodv1.PlaceResponse{}, nil //nolint:nilerr // an invalid path has no records
	}
	resp := &ringmodv1.PlaceResponse{}
	p := d.longestGuess(req.GetPath())
	resp.Root, resp.Url, resp.Subdir = p.Root, p.URL, p.Subdir
	for path := range prefixes(req.GetPath()) {
		if r, ok := d.records.Record(path); ok {
			resp.Imports = append(resp.Imports, r.Proto())
		}
	}
	return resp, nil
}

// syncRecords merges the other nodes' records for path and its parents.
func (d *Direct) syncRecords(ctx context.Context, path string) {
	if d.cfg.Others == nil {
		return
	}
	peers, ids := newPeerConns(d.cfg.Others())
	for r := range fanout.Stream(ctx, ids, fanout.Call[*ringmodv1.PlaceResponse]{
		Conns:   peers,
		Timeout: placeTimeout,
		Logger:  d.cfg.Logger,
		Remote:  fanout.Unary(ringmodv1.NewPeerServiceClient, ringmodv1.PeerServiceClient.Place, &ringmodv1.PlaceRequest{Path: path, ConfirmsRoot: true}),
	}) {
		if r.Err != nil { // the node is down, or too old to implement Place
			continue
		}
		p := r.Value
		if !goimport.HasPathPrefix(path, p.GetRoot()) {
			p.Root = ""
		}
		p.Imports = slices.DeleteFunc(p.Imports, func(m *ringmodv1.GoImport) bool { return !goimport.HasPathPrefix(path, m.GetPath()) })
		d.logStoreError(ctx, path, d.records.Merge(p))
	}
}

// peerConns adapts Config.Others to fanout.Conns. It uses slice indexes in place of node IDs.
type peerConns map[string]grpc.ClientConnInterface

func newPeerConns(conns []grpc.ClientConnInterface) (peers peerConns, ids []string) {
	peers, ids = make(peerConns, len(conns)), make([]string, len(conns))
	for i, conn := range conns {
		ids[i] = strconv.Itoa(i)
		peers[ids[i]] = conn
	}
	return peers, ids
}

func (p peerConns) Conn(id string) (grpc.ClientConnInterface, error) { return p[id], nil }
