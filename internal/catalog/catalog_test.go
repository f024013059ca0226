package catalog

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/ring"
)

type anyConn struct{ grpc.ClientConnInterface }

func (c anyConn) Conn(string) (grpc.ClientConnInterface, error) { return c, nil }

func TestQueryWaitsForAFrozenNodeOnlyOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		view := ringtest.View(t, ringtest.Node("n1", "eu"), ringtest.Node("frozen", "eu"))
		ctx, start := WithQuery(t.Context()), time.Now()
		for range 2 {
			results, gaps := All(ctx, &Cluster{Self: "n1", View: func() *ring.View { return view }, Conns: anyConn{}},
				func(context.Context) (int, error) { return 1, nil },
				func(ctx context.Context, _ grpc.ClientConnInterface) (int, error) { <-ctx.Done(); return 0, ctx.Err() })
			if len(results) != 1 || len(gaps) != 1 || time.Since(start) != NodeTimeout {
				t.Errorf("got %v and %v after %v", results, gaps, time.Since(start))
			}
		}
	})
}
