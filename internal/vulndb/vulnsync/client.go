package vulnsync

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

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
	return &ringmodv1.VulnDBVersion{Modified: timestamppb.New(m.Rank()), Checked: timestamppb.New(m.Checked), Digest: m.Digest}
}

func metaOf(v *ringmodv1.VulnDBVersion) vulndb.Meta {
	return vulndb.Meta{Modified: v.GetModified().AsTime(), Checked: v.GetChecked().AsTime(), Digest: v.GetDigest()}
}
