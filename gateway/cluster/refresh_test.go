package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// hangingConns blocks the first c.hang refresh calls until they are canceled. It accepts all other
// calls, including health checks.
type hangingConns struct {
	grpc.ClientConnInterface

	hang  int32
	calls atomic.Int32
}

func (c *hangingConns) Conn(string) (grpc.ClientConnInterface, error) { return c, nil }

func (c *hangingConns) Invoke(ctx context.Context, method string, _, _ any, _ ...grpc.CallOption) error {
	if method != ringmodv1.AdminService_Refresh_FullMethodName || c.calls.Add(1) > c.hang {
		return nil
	}
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}

func TestHungNodesDoNotUseUpTheRefreshDeadline(t *testing.T) {
	t.Parallel()
	for _, hung := range []int32{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, newNodes(t, "eu//a", "eu//b", "eu//c"), func(cfg *cluster.Config) { cfg.Conns = &hangingConns{hang: hung} })
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // the deadline of a webhook's refresh
			defer cancel()
			if err := c.Refresh(ctx, refresh.Subject{Path: "example.com/m", Below: true}); err != nil {
				t.Errorf("with %d hung nodes: %v", hung, err)
			}
		})
	}
}
