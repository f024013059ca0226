package lockout

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// downProbeInterval is how often a node tries to connect to those that gossip does not reach.
const downProbeInterval = 5 * time.Second

// ProbeDownNodes connects to the nodes that appear to be down, because a node with another key does too.
// Only a TLS handshake shows the difference.
func (n Node) ProbeDownNodes(ctx context.Context, conns fanout.Conns) error {
	const probeTimeout = 3 * time.Second
	passes := task.Periodic(ctx, "down-node-probe")
	for delay := checkInterval; work.Sleep(ctx, delay) == nil; delay = downProbeInterval {
		fanout.All(ctx, slices.DeleteFunc(peersync.IDs(n.Others()), n.Up), fanout.Call[*healthpb.HealthCheckResponse]{
			Conns: conns, Timeout: probeTimeout,
			Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*healthpb.HealthCheckResponse, error) {
				return healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
			},
		})
		passes.Succeeded()
	}
	return nil
}

// memberRoles converts the role in a certificate.
var memberRoles = map[identity.Role]ringmodv1.Role{
	identity.Node:    ringmodv1.Role_ROLE_NODE,
	identity.Gateway: ringmodv1.Role_ROLE_GATEWAY,
}

// Report describes the peers with which handshakes fail, for a node's report.
func Report(rejections []identity.Rejection) (all []*ringmodv1.Rejection) {
	for _, r := range rejections {
		role := memberRoles[r.Peer.Role]
		p := &ringmodv1.Rejection{Peer: r.Peer.ID, Role: role, Error: wire.Line(r.Err.Error())}
		if r.ClockOffset != 0 {
			p.ClockOffset = durationpb.New(r.ClockOffset)
		}
		all = append(all, p)
	}
	return all
}
