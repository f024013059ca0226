package proxy

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/test/harness"
)

// The test calls a ringmod process over gRPC, as another cluster member would. It also checks the
// health service and the error for a missing version.
func TestProcessServesModulesOverGRPC(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 1 << 20})
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off")
	pool := &wire.Pool{}
	conn, err := grpc.NewClient(p.GRPC, append(wire.DialOptions(pool, wire.Near), grpc.WithTransportCredentials(harness.Credentials(t, new(net.Dialer).DialContext)))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })

	health, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{})
	if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("health: %v, %v", health, err)
	}
	zip := target.MustParse("example.com/m/@v/v1.0.0.zip")
	obj, err := wire.Get(t.Context(), conn, cacheapi.Request{Target: zip}, wire.Options{Node: p.GRPC, Pool: pool})
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(obj.Body)
	_ = obj.Body.Close()
	if want := fake.Zip("example.com/m", "v1.0.0"); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, %v, want the %d of upstream", len(got), err, len(want))
	}
	_, err = wire.Get(t.Context(), conn, cacheapi.Request{Target: target.MustParse("example.com/m/@v/v1.9.0.mod")}, wire.Options{Node: p.GRPC, Pool: pool})
	if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.NotFound {
		t.Errorf("an absent version: %v, want reason %v", err, cacheapi.NotFound)
	}
}
