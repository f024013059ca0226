// Package seeds handles --join addresses that lead to no member: it warns of obsolete ones, and lets 'ringmod forget' remove
// those that never joined.
//
// Package member joins the seeds, and decides whether a node may start a cluster without them.
package seeds

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const callTimeout = 3 * time.Second

// Service implements SeedService.
type Service struct {
	ringmodv1.UnimplementedSeedServiceServer

	Membership *member.Membership
	Peers      peersync.Cluster
	Conns      fanout.Conns // to all nodes, including this one
	Logger     *slog.Logger
}

// Forget removes a seed that has never joined, and reports whether a node had it. It calls all nodes, because each has its own --join.
func (s Service) Forget(ctx context.Context, seed string) bool {
	results := fanout.All(ctx, append(s.Peers.UsableIDs(), s.Peers.Self), fanout.Call[*ringmodv1.ForgetSeedResponse]{
		Conns: s.Conns, Timeout: callTimeout, Logger: s.Logger,
		Remote: fanout.Unary(ringmodv1.NewSeedServiceClient, ringmodv1.SeedServiceClient.ForgetSeed, &ringmodv1.ForgetSeedRequest{Seed: seed}),
	})
	if !slices.ContainsFunc(results, func(r fanout.Result[*ringmodv1.ForgetSeedResponse]) bool { return r.Value.GetFound() }) {
		return false
	}
	identity.LogOf(s.Logger, identity.OperatorOf(ctx)).WarnContext(ctx, "seed forgotten by operator", "seed", seed)
	return true
}

// ForgetSeed implements ringmodv1.SeedServiceServer.
func (s Service) ForgetSeed(ctx context.Context, req *ringmodv1.ForgetSeedRequest) (*ringmodv1.ForgetSeedResponse, error) {
	return &ringmodv1.ForgetSeedResponse{Found: s.Membership.ForgetSeed(ctx, req.GetSeed())}, nil
}
