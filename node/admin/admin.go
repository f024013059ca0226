// Package admin implements AdminService, the gRPC API behind the operator commands.
//
// Status and Explain are read-only and work on nodes and gateways. Membership, placement and
// liveness come from the serving member's view. Everything else is requested concurrently from
// all members, including those that appear down, with a 2 s timeout, so an unhealthy cluster is
// described almost as quickly as a healthy one. Held aggregates the nodes' inventories, and
// lists nodes that do not respond as unknown rather than empty.
//
// Drain is forwarded to the node, which continues even if the client disconnects. Scrub and
// Audit run on each node while the client stays connected, and the failure of one node does not
// stop the others. Import verifies and stores the files that the client sends. Refresh
// broadcasts an order (see internal/refresh) and fetches the named objects again. Purge and
// Publish delegate to Config.Purger and Config.Publisher.
//
// Invalid input from a client or member fails only that call or omits that member. The server's
// interceptors authorize calls. With mTLS, commands are logged with the operator's name.
package admin

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/life"
	"github.com/ringmod/ringmod/node/member"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Membership is the cluster as this member knows it; *member.Membership is one.
type Membership interface {
	// Snapshot returns the member table as it travels.
	Snapshot() *ringmodv1.View
	// View returns the placement; nil while there is none.
	View() *ring.View
	// Members returns what is known of each entry besides.
	Members() []member.Status
	// Forget writes that a member will not come back, see member.Membership.
	Forget(ctx context.Context, id string, force bool) error
}

// Conns leads to the other members; *conns.Set is one.
type Conns interface {
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Reporter tells what this member says of itself; *Local is one.
type Reporter interface {
	Report() *ringmodv1.MemberReport
}

// Holder tells what this node holds; *node.Node is one.
type Holder interface {
	Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error)
}

// Leaver takes this node out for good; *life.Life does.
type Leaver interface {
	// Drain begins to, and does not wait.
	Drain(ctx context.Context, streamTimeout time.Duration) error
	// Handover tells how far that is; an error says that it will not end.
	Handover() (life.Handover, error)
}

// Config says what AdminService answers from.
type Config struct {
	Self       string // own member id
	Membership Membership
	Conns      Conns     // never asked for Self
	Reporter   Reporter  // nil = nothing to report
	Holder     Holder    // nil = a gateway, which holds nothing
	Leaver     Leaver    // nil = a gateway, which need not hand anything over
	Scrubber   Scrubber  // nil = a gateway
	Auditor    Auditor   // nil = a gateway
	Inventory  Inventory // nil = a gateway
	// Archived returns which versions of n the archive has, as MODULE@VERSION; nil = there is none.
	Archived func(ctx context.Context, n modname.Name) []string
	// Archive is the archive as imports and purges use it; nil = there is none.
	Archive *Archive
	// SetReplicas is member.Membership.SetReplicas; nil = a gateway.
	SetReplicas func(ctx context.Context, count int) error
	// Room returns the free space for an import that no archive backs, see store.Disk.Room; nil = unlimited.
	Room      func(ctx context.Context) (bytes, perObject int64, err error)
	Purger    Purger          // nil = nothing can be purged
	Filler    Filler          // nil = a gateway, into which nothing can be imported
	Refreshes *Refreshes      // nil = nothing can be refreshed
	Publisher Publisher       // nil = a gateway, which publishes nothing itself
	Ending    <-chan struct{} // closed when the member is stopping; nil = never
	Logger    *slog.Logger    // nil = silent
}

// Archive holds the methods of *archiver.Keeper that the service uses.
type Archive struct {
	Secure    func(ctx context.Context, t target.Target, obj *cache.Object) error // nil if the archive is read-only
	Published func(ctx context.Context, name string, prefix bool) []string
}

// Register offers AdminService on server, and returns it for callers in the same process.
func Register(server grpc.ServiceRegistrar, cfg Config) ringmodv1.AdminServiceServer {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s := &service{cfg: cfg}
	ringmodv1.RegisterAdminServiceServer(server, s)
	return s
}

// service is AdminService. What it does not have stays unimplemented.
type service struct {
	ringmodv1.UnimplementedAdminServiceServer

	cfg Config
}

// end turns what ended a call into its status.
func (s *service) finish(ctx context.Context, method string, err *error) {
	if p := recover(); p != nil {
		s.cfg.Logger.ErrorContext(ctx, "panic while serving an admin request", "method", method, "err", fmt.Sprint(p), "stack", string(debug.Stack()))
		*err = &cache.Error{Reason: cache.Internal, Text: "internal error while serving the request"}
	}
	*err = wire.Status(*err)
}

// order returns the log for what the caller has ordered, which names the operator.
func (s *service) operatorLog(ctx context.Context) *slog.Logger {
	return identity.LogOf(s.cfg.Logger, identity.OperatorOf(ctx))
}

// ups returns which members can be reached; this one always can.
func (s *service) liveness(members []member.Status) func(id string) bool {
	up := map[string]bool{s.cfg.Self: true}
	for _, m := range members {
		up[m.Entry.ID] = up[m.Entry.ID] || m.Up
	}
	return func(id string) bool { return up[id] }
}
