package fanout

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/work"
)

type progressKey struct{}

// Progress returns the function that extends the [Call.IdleTimeout] of a call with the context ctx.
func Progress(ctx context.Context) func() {
	progress, _ := ctx.Value(progressKey{}).(work.Signal) // a nil Signal ignores notifications
	return progress.Notify
}

// WhileResponsive reports Progress for each health check that a node answers, until the call ends.
// It suits a call that the node itself ends if it stalls.
func WhileResponsive(ctx context.Context, conn grpc.ClientConnInterface, interval time.Duration) {
	go func() {
		for work.Sleep(ctx, interval) == nil {
			resp, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
			// The node in this process has no health service.
			if resp.GetStatus() == healthpb.HealthCheckResponse_SERVING || status.Code(err) == codes.Unimplemented {
				Progress(ctx)()
			}
		}
	}()
}

// sendWhileProgressing calls one node, unless the call stalls. One that then ignores its context is left running.
func (c Call[T]) sendWhileProgressing(ctx context.Context, id string) Result[T] {
	progress, done := work.NewSignal(), make(chan Result[T], 1)
	ctx, cancel := context.WithCancel(context.WithValue(ctx, progressKey{}, progress))
	defer cancel()
	go func() {
		value, err := c.invoke(ctx, id)
		done <- Result[T]{id, value, err}
	}()
	for {
		select {
		case r := <-done:
			return r
		case <-progress:
		case <-time.After(c.IdleTimeout):
			return Result[T]{ID: id, Err: work.ErrTimeout}
		case <-ctx.Done():
			return Result[T]{ID: id, Err: ctx.Err()}
		}
	}
}
