package inproc_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/inproc"
)

// service behaves as the name in the request says.
type service struct {
	healthpb.UnimplementedHealthServer

	unblock <-chan struct{}
}

func (s service) Check(_ context.Context, req *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	switch req.GetService() {
	case "fails":
		return nil, status.Error(codes.NotFound, "")
	case "panics":
		panic("injected")
	case "hangs":
		<-s.unblock
	}
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, nil
}

func TestCallsEndWithAResponseAnErrorOrTheirDeadline(t *testing.T) {
	t.Parallel()
	server := grpc.NewServer()
	defer server.Stop()
	synctest.Test(t, func(t *testing.T) {
		conn := inproc.New(server, slog.New(slog.DiscardHandler))
		healthpb.RegisterHealthServer(conn, service{unblock: t.Context().Done()})
		for name, want := range map[string]codes.Code{"works": codes.OK, "fails": codes.NotFound, "panics": codes.Unknown, "hangs": codes.DeadlineExceeded} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			resp, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{Service: name})
			cancel()
			if status.Code(err) != want || (resp.GetStatus() == healthpb.HealthCheckResponse_SERVING) != (want == codes.OK) {
				t.Errorf("%s: got %v, %v, want %v", name, resp, err, want)
			}
		}
	})
	if len(server.GetServiceInfo()) != 1 {
		t.Errorf("the server has the services %v, want the health service", server.GetServiceInfo())
	}
}
