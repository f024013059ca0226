package fanout_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/work"
)

// freezingConn answers health checks until a time.
type freezingConn struct {
	grpc.ClientConnInterface

	at time.Time
}

func (c freezingConn) Invoke(ctx context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	if time.Now().After(c.at) {
		<-ctx.Done()
	}
	reply.(*healthpb.HealthCheckResponse).Status = healthpb.HealthCheckResponse_SERVING
	return ctx.Err()
}

func TestCallOutlastsItsIdleTimeoutOnlyWhileTheNodeResponds(t *testing.T) {
	t.Parallel()
	for responsive, want := range map[time.Duration]error{time.Hour: nil, time.Minute: work.ErrTimeout} {
		synctest.Test(t, func(t *testing.T) {
			_, err := fanout.Any(t.Context(), []string{"a"}, fanout.Call[bool]{
				IdleTimeout: 3 * time.Second,
				Remote: func(ctx context.Context, _ grpc.ClientConnInterface, _ string) (bool, error) {
					fanout.WhileResponsive(ctx, freezingConn{at: time.Now().Add(responsive)}, time.Second)
					return true, work.Sleep(ctx, 10*time.Minute)
				},
			})
			if !errors.Is(err, want) {
				t.Errorf("responsive for %v: got %v, want %v", responsive, err, want)
			}
		})
	}
}
