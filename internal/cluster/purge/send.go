package purge

import (
	"context"
	"math"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// sendTimeout is less than the default timeout of the commands that cause a Send.
const sendTimeout = 6 * time.Second

// Send makes nodes merge tombstones as if they came from a peer.
func Send(ctx context.Context, conns fanout.Conns, ids []string, tombstones []*ringmodv1.Tombstone) []fanout.Result[struct{}] {
	if len(tombstones) == 0 {
		return nil
	}
	req := &ringmodv1.TombstonesRequest{Tombstones: tombstones, SinceEpoch: math.MaxUint64}
	return fanout.All(ctx, ids, fanout.Call[struct{}]{
		Conns: conns, Timeout: sendTimeout,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (struct{}, error) {
			stream, err := ringmodv1.NewPeerServiceClient(conn).Tombstones(ctx, req)
			if err != nil {
				return struct{}{}, err
			}
			return struct{}{}, work.Receive(stream.Recv, func(*ringmodv1.TombstonesResponse) error { return nil })
		},
	})
}
