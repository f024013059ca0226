package vulnsync

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	statusTimeout   = 3 * time.Second
	transferTimeout = 2 * time.Minute
	// sampleSize is the number of nodes that a routine poll asks.
	sampleSize = 3
)

// Cluster is a member's access to the other nodes.
type Cluster struct {
	// Nodes returns the IDs of the other nodes that are up, nearest first.
	Nodes  func() []string
	Conns  fanout.Conns
	Logger *slog.Logger
}

// peer is the status of another node, or the error of the request for it.
type peer = fanout.Result[*ringmodv1.VulnDBStatus]

// poll exchanges status with all nodes, or with a random sample.
func (c Cluster) poll(ctx context.Context, all bool, req *ringmodv1.GetVulnDBRequest) []peer {
	ids := slices.Clone(c.Nodes())
	for !all && len(ids) > sampleSize {
		i := rand.IntN(len(ids))
		ids = slices.Delete(ids, i, i+1)
	}
	req.StatusOnly = true
	return fanout.All(ctx, ids, fanout.Call[*ringmodv1.VulnDBStatus]{
		Conns: c.Conns, Timeout: statusTimeout, Logger: c.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.VulnDBStatus, error) {
			status, _, err := get(ctx, conn, req)
			return status, err
		},
	})
}

// pull passes the newest snapshot of the peers to install, if r accepts it. It sets the Err of
// peers whose snapshot is unusable.
func (c Cluster) pull(ctx context.Context, r *replica, peers []peer, install func(*vulndb.Snapshot) bool) {
	for ctx.Err() == nil {
		var newest *peer
		for i := range peers {
			p := &peers[i]
			switch v := p.Value.GetVersion(); {
			case p.Err != nil || v == nil:
			case inFuture(metaOf(v)):
				p.Err = errFuture
			case r.accepts(metaOf(v)) && (newest == nil || metaOf(v).Newer(metaOf(newest.Value.GetVersion()))):
				newest = p
			}
		}
		if newest == nil {
			return
		}
		s, err := c.copy(ctx, newest, r.baseline())
		if err == nil && install(s) {
			return
		}
		if err != nil && ctx.Err() == nil {
			c.Logger.WarnContext(ctx, "cannot copy the vulnerability database", "peer", newest.ID, "err", err)
		}
		newest.Err = errors.Join(errNotNewer, err)
	}
}

var errNotNewer = errors.New("the node sent no newer snapshot")

// copy returns the snapshot of p. It transfers nothing if only the time of the last check differs.
func (c Cluster) copy(ctx context.Context, p *peer, have *vulndb.Snapshot) (*vulndb.Snapshot, error) {
	if theirs := metaOf(p.Value.GetVersion()); have != nil && have.Meta().Digest == theirs.Digest {
		return have.WithChecked(theirs.Checked), nil
	}
	conn, err := c.Conns.Conn(p.ID)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	_, data, err := get(ctx, conn, &ringmodv1.GetVulnDBRequest{Version: versionOf(have)})
	if err != nil {
		return nil, err
	}
	if len(data) == 0 {
		return nil, errNotNewer
	}
	return vulndb.Decode(data)
}

func get(ctx context.Context, conn grpc.ClientConnInterface, req *ringmodv1.GetVulnDBRequest) (*ringmodv1.VulnDBStatus, []byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := ringmodv1.NewVulnDBServiceClient(conn).GetVulnDB(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	first, err := stream.Recv()
	if err != nil {
		return nil, nil, err
	}
	data, err := receive(stream.Recv)
	return first.GetStatus(), data, err
}

// receive joins the parts of a snapshot.
func receive[M interface{ GetData() []byte }](recv func() (M, error)) ([]byte, error) {
	var data []byte
	for {
		part, err := recv()
		switch {
		case errors.Is(err, io.EOF):
			return data, nil
		case err != nil:
			return nil, err
		case len(data)+len(part.GetData()) > vulndb.MaxSize:
			return nil, vulndb.ErrTooLarge
		}
		data = append(data, part.GetData()...)
	}
}

// Download returns the snapshot of one node, and waits while that node is loading it. It counts as use.
func Download(ctx context.Context, conn grpc.ClientConnInterface) (*vulndb.Snapshot, error) {
	for polls := 0; ; polls++ {
		status, data, err := get(ctx, conn, &ringmodv1.GetVulnDBRequest{Used: true})
		switch {
		case err != nil:
			return nil, err
		case len(data) > 0:
			return vulndb.Decode(data)
		case !status.GetLoading():
			return nil, failureOf(status.GetHasSources())
		}
		if err := work.Sleep(ctx, loadingDelay(polls)); err != nil {
			return nil, err
		}
	}
}

// Upload imports s at one node, which replicates it.
func Upload(ctx context.Context, conn grpc.ClientConnInterface, s *vulndb.Snapshot) (*ringmodv1.PutVulnDBResponse, error) {
	stream, err := ringmodv1.NewVulnDBServiceClient(conn).PutVulnDB(ctx)
	if err != nil {
		return nil, err
	}
	for part := range slices.Chunk(s.Bytes(), wire.ChunkSize) {
		if stream.Send(&ringmodv1.PutVulnDBRequest{Data: part}) != nil {
			break // CloseAndRecv returns the cause
		}
	}
	return stream.CloseAndRecv()
}

// loadingDelay returns the time until the next poll of nodes that are loading.
func loadingDelay(earlier int) time.Duration {
	return work.Backoff{Min: 50 * time.Millisecond, Max: 2 * time.Second}.Delay(earlier)
}

// failureOf explains why nodes that have finished loading have no snapshot.
func failureOf(hasSources bool) error {
	if hasSources {
		return errSources
	}
	return errNoSource
}

func versionOf(s *vulndb.Snapshot) *ringmodv1.VulnDBVersion {
	if s == nil {
		return nil
	}
	m := s.Meta()
	return &ringmodv1.VulnDBVersion{Modified: timestamppb.New(m.Modified), Checked: timestamppb.New(m.Checked), Digest: m.Digest}
}

func metaOf(v *ringmodv1.VulnDBVersion) vulndb.Meta {
	return vulndb.Meta{Modified: v.GetModified().AsTime(), Checked: v.GetChecked().AsTime(), Digest: v.GetDigest()}
}
