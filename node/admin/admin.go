// Package admin implements AdminService, the gRPC API behind the operator commands.
//
// Status and Explain are read-only. Membership, placement and liveness come from the serving
// member's view. Everything else is requested concurrently from the members, including those that
// appear down, with a 2 s timeout, so an unhealthy cluster is described almost as quickly as a
// healthy one. The Held method merges the nodes' lists of cached versions, and reports nodes that
// do not respond as unknown rather than empty.
//
// Drain is forwarded to the node, which keeps draining even if the client disconnects. Scrub and Audit run on
// each node while the client stays connected, and the failure of one node does not stop the others. SetState
// forgets a member. Refresh broadcasts a refresh order (see internal/cluster/refresh) and fetches the named
// objects again. Purge and Publish delegate to Config.Purges and Config.Publisher.
//
// An invalid request fails only that call, and a member's invalid response is discarded. The
// server's interceptors authorize calls. With mTLS, commands are logged with the operator's name.
//
// Import passes the client's files to the node, whose fills verify them, and decides when to acknowledge
// them. With a writable archive, it waits until they are archived. Without one, it refuses files that would
// evict private or recently used modules, and package holdings decides whether enough nodes have confirmed
// them.
//
// Package admincmd is the client. Package lifecycle carries out a drain, and package health assesses the status.
package admin

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/lifecycle"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Membership is this member's view of the cluster. *member.Membership implements it.
type Membership interface {
	// Snapshot returns the member table in wire format.
	Snapshot() *ringmodv1.View
	// View returns the placement, or nil if there is none yet.
	View() *ring.View
	// Members returns each member's entry and liveness.
	Members() []member.Status
	// Forget removes a member from the cluster. The member rejoins if it is running or restarts.
	Forget(ctx context.Context, id string, force bool) error
}

// Conns provides connections to other members. *conns.Set implements it.
type Conns interface {
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Reporter produces this member's status report. *Local implements it.
type Reporter interface {
	Report() *ringmodv1.MemberReport
}

// Holder reports this node's cache state for a target. *node.Node implements it.
type Holder interface {
	Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error)
}

// Leaver drains this node. *lifecycle.Life implements it.
type Leaver interface {
	// Drain starts the drain and returns immediately. Once all data is handed over, running streams
	// get streamTimeout to finish.
	Drain(ctx context.Context, streamTimeout time.Duration) error
	// Handover returns the drain's progress, or an error if the drain will not complete.
	Handover() (lifecycle.Handover, error)
}

// Presence knows the members that may be running outside the member table. *presence.Registry implements it.
type Presence interface {
	ConfirmPurge(ctx context.Context, resp *ringmodv1.PurgeResponse)
	ExtraPurges(ctx context.Context) ([]*ringmodv1.PurgeRecord, []*ringmodv1.Gap)
	LiftExtraPurges(ctx context.Context, req *ringmodv1.PurgeRequest) *ringmodv1.PurgeResponse
	Forget(ctx context.Context, req *ringmodv1.SetStateRequest, entry *ringmodv1.Member, tableErr error) (*ringmodv1.Member, error)
}

// Daily has the records of each day's traffic. *daily.Keeper implements it.
type Daily interface {
	// WorkingSet returns the working set of this node's region.
	WorkingSet() *ringmodv1.WorkingSet
	// Traffic returns the daily traffic of the cluster that status describes. It may update its working sets.
	Traffic(ctx context.Context, status *ringmodv1.StatusResponse) *ringmodv1.Traffic
}

// Seeds forgets a --join address that leads to no member. seeds.Service implements it.
type Seeds interface {
	Forget(ctx context.Context, seed string) (found bool)
}

// Config holds the dependencies of AdminService.
type Config struct {
	Self       string // this member's ID
	Membership Membership
	Presence   Presence
	Seeds      Seeds
	Conns      Conns // never used to connect to this member itself
	Reporter   Reporter
	Holder     Holder
	Leaver     Leaver
	Scrubber   Scrubber
	Auditor    Auditor
	Inventory  Inventory
	// Archived lists the archived versions matching n as MODULE@VERSION. It is nil without an
	// archive.
	Archived func(ctx context.Context, n modname.Name) ([]string, *ringmodv1.Gap)
	// Archive is used by imports and purges. It is nil without an archive.
	Archive *Archive
	// SetReplicas sets the cluster-wide replication factor.
	SetReplicas func(ctx context.Context, count int) error
	// ConfirmHash returns once the cluster will refuse other content for an imported .mod or zip.
	// It is called for the files that neither a checksum database nor a writable archive covers.
	ConfirmHash func(ctx context.Context, t target.Target, h1 string) error
	// Disk and Replicas protect imported versions from eviction.
	Disk      ImportDisk
	Replicas  Replicas
	Purges    Purges
	Filler    Filler
	Refreshes *Refreshes
	Publisher Publisher
	Ending    <-chan struct{} // optional; closed when the member starts to shut down
	Logger    *slog.Logger    // if nil, logs are discarded

	Daily Daily
	// Verifies reports whether this node verifies a module against a checksum database.
	Verifies func(path string) bool
}

// Archive holds the methods of *archiver.Keeper that the service uses.
type Archive struct {
	Secure    func(ctx context.Context, t target.Target, obj *cacheapi.Object) error // waits until obj is in the archive; the field is nil if the archive is read-only
	Published func(ctx context.Context, name string, prefix bool) ([]string, *ringmodv1.Gap)
}

// New returns AdminService. It does no I/O.
func New(cfg Config) ringmodv1.AdminServiceServer {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &service{cfg: cfg, importing: new(work.KeyLock), health: &work.Memo[*ringmodv1.Health]{}}
}

type service struct {
	ringmodv1.UnimplementedAdminServiceServer

	cfg Config

	importing *work.KeyLock // by version
	health    *work.Memo[*ringmodv1.Health]
	gaps      *coverage.Gaps // set in the copy that serves a request with a coverage
}

// withGaps returns a copy of s that records what it could not find out.
func (s *service) withGaps() *service {
	request := *s
	request.gaps = new(coverage.Gaps)
	return &request
}

// finish is deferred by each handler. It recovers from a panic and converts *err to a gRPC status.
func (s *service) finish(ctx context.Context, method string, err *error) {
	if p := recover(); p != nil {
		s.cfg.Logger.ErrorContext(ctx, "panic while serving an admin request", "method", method, "err", fmt.Sprint(p), "stack", string(debug.Stack()))
		*err = &cacheapi.Error{Reason: cacheapi.Internal, Text: "internal error while serving the request"}
	}
	*err = wire.OperatorStatus(ctx, s.cfg.Logger.With("method", method), *err)
}

func (s *service) operatorLog(ctx context.Context) *slog.Logger {
	return identity.LogOf(s.cfg.Logger, identity.OperatorOf(ctx))
}

// liveness returns a function that reports whether a member is up. This member always counts as up.
func (s *service) liveness(members []member.Status) func(id string) bool {
	up := map[string]bool{s.cfg.Self: true}
	for _, m := range members {
		up[m.Entry.ID] = up[m.Entry.ID] || m.Up
	}
	return func(id string) bool { return up[id] }
}
