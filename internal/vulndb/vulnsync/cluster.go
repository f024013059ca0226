package vulnsync

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	statusTimeout   = 3 * time.Second
	transferTimeout = 2 * time.Minute
	// sampleSize is the number of nodes that a routine poll asks, and that a transfer tries.
	sampleSize = 3
)

var (
	errNotNewer   = errors.New("the node sent no newer snapshot")
	errNotAwaited = errors.New("the poll ended before the node responded")
)

// Cluster is a member's access to the other nodes.
type Cluster struct {
	// Nodes returns the IDs of the other nodes that are up, nearest first.
	Nodes func() []string
	// Members returns the IDs of all other nodes, including those that are down.
	Members func() []string
	Conns   fanout.Conns
	Logger  *slog.Logger
}

// peer is the status of another node, or the error of the request for it.
type peer = fanout.Result[*ringmodv1.VulnDBStatus]

func hasSnapshot(p peer) bool { return p.Value.GetVersion() != nil }

// choose returns all nodes that are up, or a random sample.
func (c Cluster) choose(all bool) []string {
	ids := slices.Clone(c.Nodes())
	for !all && len(ids) > sampleSize {
		i := rand.IntN(len(ids))
		ids = slices.Delete(ids, i, i+1)
	}
	return ids
}

// poll exchanges status with nodes. If enough is set and accepts a status, the poll ends early, so
// that a frozen node does not delay it.
func (c Cluster) poll(ctx context.Context, ids []string, req *ringmodv1.GetVulnDBRequest, enough func(peer) bool) []peer {
	peers := sliceutil.Map(ids, func(id string) peer { return peer{ID: id, Err: errNotAwaited} })
	req.StatusOnly = true
	for p := range fanout.Stream(ctx, ids, fanout.Call[*ringmodv1.VulnDBStatus]{
		Conns: c.Conns, Timeout: statusTimeout, Logger: c.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.VulnDBStatus, error) {
			status, _, err := get(ctx, conn, req)
			return status, err
		},
	}) {
		peers[slices.Index(ids, p.ID)] = p
		if enough != nil && enough(p) {
			break
		}
	}
	return peers
}

// sync polls nodes and passes the newest snapshot to install. A member without a snapshot first takes
// the one that is offered soonest, and enough may also end its poll.
func (c Cluster) sync(ctx context.Context, r *replica, ids []string, req *ringmodv1.GetVulnDBRequest, enough func(peer) bool, install func(*vulndb.Snapshot) bool) []peer {
	if r.Current() != nil {
		enough = nil
	}
	for ; ; enough = nil {
		peers := c.poll(ctx, ids, req, enough)
		r.note(peers, c.Members())
		c.pull(ctx, r, peers, install)
		if !slices.ContainsFunc(peers, hasSnapshot) || !slices.ContainsFunc(peers, func(p peer) bool { return errors.Is(p.Err, errNotAwaited) }) {
			return peers
		}
	}
}

// pull passes the newest snapshot of the peers to install, if r accepts it. It sets the Err of
// peers whose snapshot is unusable.
func (c Cluster) pull(ctx context.Context, r *replica, peers []peer, install func(*vulndb.Snapshot) bool) {
	for ctx.Err() == nil {
		var offers []*peer
		for i := range peers {
			p := &peers[i]
			switch v := p.Value.GetVersion(); {
			case p.Err != nil || v == nil:
			case inFuture(metaOf(v)):
				p.Err = errFuture
			case r.accepts(metaOf(v)):
				offers = append(offers, p)
			}
		}
		if len(offers) == 0 {
			return
		}
		newest := slices.MaxFunc(offers, func(a, b *peer) int { return metaOf(a.Value.GetVersion()).Compare(metaOf(b.Value.GetVersion())) })
		s, err := c.copy(ctx, newest, peers, r.baseline())
		if err == nil && install(s) {
			return
		}
		if err != nil && ctx.Err() == nil {
			c.Logger.WarnContext(ctx, "cannot copy the vulnerability database", "peer", newest.ID, "err", err)
		}
		newest.Err = errors.Join(errNotNewer, err)
	}
}

// copy returns the snapshot of p, or if p fails or freezes, that of another peer that may have the
// same. It transfers nothing if only the time of the last check differs.
func (c Cluster) copy(ctx context.Context, p *peer, peers []peer, have *vulndb.Snapshot) (*vulndb.Snapshot, error) {
	theirs := metaOf(p.Value.GetVersion())
	if have != nil && have.Meta().Digest == theirs.Digest {
		return have.WithChecked(theirs.Checked), nil
	}
	ids := []string{p.ID}
	for _, other := range peers {
		same := other.Err == nil && other.Value.GetVersion().GetDigest() == theirs.Digest
		if other.ID != p.ID && len(ids) < sampleSize && (same || errors.Is(other.Err, errNotAwaited)) {
			ids = append(ids, other.ID)
		}
	}
	return fanout.Any(ctx, ids, fanout.Call[*vulndb.Snapshot]{
		Conns: c.Conns, Timeout: transferTimeout, Hedge: true, Logger: c.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*vulndb.Snapshot, error) {
			switch _, data, err := get(ctx, conn, &ringmodv1.GetVulnDBRequest{Version: versionOf(have)}); {
			case err != nil:
				return nil, err
			case len(data) == 0:
				return nil, errNotNewer
			default:
				return vulndb.Decode(data)
			}
		},
	})
}
