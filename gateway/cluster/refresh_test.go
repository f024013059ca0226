package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/refresh"
)

// hangingConns blocks the first c.hang calls until they are canceled, and accepts the rest.
type hangingConns struct {
	grpc.ClientConnInterface

	hang int
}

func (c *hangingConns) Conn(string) (grpc.ClientConnInterface, error) { return c, nil }

func (c *hangingConns) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	if c.hang == 0 {
		return nil
	}
	c.hang--
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}

func TestHungNodesDoNotUseUpTheRefreshDeadline(t *testing.T) {
	t.Parallel()
	for _, hung := range []int{1, 2} {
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
