package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/purge"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// lockoutGrace is how long after its last contact a rejected gateway keeps serving, although it hears of no purge.
	lockoutGrace = 5 * time.Minute
	lockoutPoll  = time.Second
	// downProbeInterval is how often a node tries to connect to those that gossip does not reach.
	downProbeInterval = 5 * time.Second
)

// errLockedOut is for unauthenticated clients, to which the cause would reveal the names of nodes.
var errLockedOut = fmt.Errorf("%w: check its key or certificate and its clock; its log has the cause", identity.ErrLockedOut)

// lockout tracks whether the cluster rejects this member. The zero value means that it does not.
type lockout struct {
	state atomic.Pointer[lockedOut]
	// expired is set on an edge. It reports whether the last contact is too old, whatever the cause.
	expired func() bool
}

type lockedOut struct {
	cause   error
	contact time.Time // with a node that accepted the member; zero if there was none since the start
}

// err returns why the member is locked out, or nil.
func (l *lockout) err() error {
	if s := l.state.Load(); s != nil {
		return s.cause
	}
	return nil
}

// refusal returns the error for module requests once the member has been locked out for too long.
func (l *lockout) refusal() error {
	if l.expired != nil && l.expired() {
		return &cacheapi.Error{
			Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter,
			Text: "this gateway has reached no node for 72 hours, so it cannot tell which modules are purged: ask the proxy operator to restore its link",
		}
	}
	if s := l.state.Load(); s == nil || time.Since(s.contact) < lockoutGrace {
		return nil
	}
	return &cacheapi.Error{
		Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter,
		Text: "the nodes reject this gateway, so it cannot tell which modules are purged: ask the proxy operator to check its key and its clock",
	}
}

// guardedPurges refuses every object while the set of purges is too old to trust.
type guardedPurges struct {
	*purge.Set

	lockout *lockout
}

// Check implements gateway.Purges.
func (p guardedPurges) Check(name string) error {
	return cmp.Or(p.Set.Check(name), p.lockout.refusal())
}

// guardedState does the same for requests that were already waiting for a node.
type guardedState struct {
	*clusterstate.State

	lockout *lockout
}

// Known implements clusterState.
func (s guardedState) Known() error { return cmp.Or(s.lockout.refusal(), s.State.Known()) }

// watchLockout updates p.lockout until ctx ends. Only contact with a node ends a gateway's lockout.
func (p *Process) watchLockout(ctx context.Context) error {
	var contact time.Time
	passes := task.Periodic(ctx, "lockout-check")
	for work.Sleep(ctx, lockoutPoll) == nil {
		before, rejections := p.lockout.state.Load(), p.creds.Rejections()
		passes.Succeeded()
		var cause error
		if p.NodeRole == nil {
			contact = p.state.Contact()
			if cause = p.gatewayLockout(rejections, contact); cause == nil && before != nil && before.contact.Equal(contact) { //nolint:contextcheck // has a timeout
				continue
			}
		} else if p.isAccepted(rejections) {
			contact = time.Now()
		} else {
			cause = nodeLockout(rejections, p.Membership.JoinError())
		}
		if cause == nil {
			p.lockout.state.Store(nil)
		} else if p.lockout.state.Swap(&lockedOut{cause, contact}) == nil {
			p.log.ErrorContext(ctx, "locked out of the cluster: check this member's key and clock", "err", cause)
		}
	}
	return nil
}

func (p *Process) gatewayLockout(rejections []identity.Rejection, contact time.Time) error {
	i := slices.IndexFunc(rejections, func(r identity.Rejection) bool { return r.Fault != identity.PeerFault && r.Last.After(contact) })
	if i < 0 || p.gateway.nodes.cluster.Ready() == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", identity.ErrLockedOut, rejections[i].Err)
}

// isAccepted reports whether another node is up and does not reject this one.
func (p *Process) isAccepted(rejections []identity.Rejection) bool {
	return slices.ContainsFunc(p.members.View().Members(), func(m ring.Member) bool {
		return m.ID != p.ID && p.members.Up(m.ID) && !slices.ContainsFunc(rejections, func(r identity.Rejection) bool { return r.Peer.ID == m.ID })
	})
}

// nodeLockout returns an error if a node that no other accepts is the one at fault, or is outnumbered.
func nodeLockout(rejections []identity.Rejection, joinErr error) error {
	against := 0
	for _, r := range rejections {
		if r.Fault == identity.EitherFault {
			against++
		}
		if r.Fault == identity.OwnFault || against > 1 {
			return fmt.Errorf("%w: %w", identity.ErrLockedOut, r.Err)
		}
	}
	if errors.Is(joinErr, identity.ErrLockedOut) {
		return joinErr
	}
	return nil
}

// probeDownNodes connects to the nodes that appear to be down, because a node with another key does too.
// Only a TLS handshake shows the difference.
func (b *base) probeDownNodes(ctx context.Context) error {
	const probeTimeout = 3 * time.Second
	passes := task.Periodic(ctx, "down-node-probe")
	for delay := lockoutPoll; work.Sleep(ctx, delay) == nil; delay = downProbeInterval {
		fanout.All(ctx, slices.DeleteFunc(peersync.IDs(b.peers.Others()), b.members.Up), fanout.Call[*healthpb.HealthCheckResponse]{
			Conns: b.conns, Timeout: probeTimeout,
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

// rejections describes the peers with which handshakes fail, for a node's report.
func (b *base) rejections() (all []*ringmodv1.Rejection) {
	for _, r := range b.creds.Rejections() {
		role := memberRoles[r.Peer.Role]
		p := &ringmodv1.Rejection{Peer: r.Peer.ID, Role: role, Error: wire.Line(r.Err.Error())}
		if r.ClockOffset != 0 {
			p.ClockOffset = durationpb.New(r.ClockOffset)
		}
		all = append(all, p)
	}
	return all
}
