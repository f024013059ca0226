// Package lockout stops a gateway from serving modules once it may have missed purges for too long. It
// refuses the requests of an edge that has reached no node for [clusterstate.MaxAge], even for files on its
// disk, and after a short grace period those of any gateway that the nodes reject.
//
// It also decides whether a node or gateway is locked out, which means that the cluster rejects its key or
// certificate. Package identity performs the handshakes that show this.
package lockout

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
)

// grace is how long after its last contact a rejected gateway keeps serving, although it hears of no purge.
const grace = 5 * time.Minute

// Tracker tracks whether the cluster rejects this member. The zero value means that it does not.
type Tracker struct {
	state atomic.Pointer[lockedOut]
	// Expired is set on an edge. It reports whether the last contact is too old, whatever the cause.
	Expired func() bool
}

type lockedOut struct {
	cause   error
	contact time.Time // with a node that accepted the member; zero if there was none since the start
}

// Err returns why the member is locked out, or nil.
func (l *Tracker) Err() error {
	if s := l.state.Load(); s != nil {
		return s.cause
	}
	return nil
}

// Refusal returns the error for module requests once the member has been locked out for too long.
func (l *Tracker) Refusal() error {
	if l.Expired != nil && l.Expired() {
		return &cacheapi.Error{
			Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter,
			Text: fmt.Sprintf("this gateway has reached no node for %.0f hours, so it cannot tell which modules are purged: "+
				"ask the proxy operator to restore its link", clusterstate.MaxAge.Hours()),
		}
	}
	if s := l.state.Load(); s == nil || time.Since(s.contact) < grace {
		return nil
	}
	return &cacheapi.Error{
		Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter,
		Text: "the nodes reject this gateway, so it cannot tell which modules are purged: ask the proxy operator to check its key and its clock",
	}
}

// Purges refuses every object while the set of purges is too old to trust.
type Purges struct {
	*purge.Set

	Lockout *Tracker
}

// Check implements gateway.Purges.
func (p Purges) Check(name string) error {
	return cmp.Or(p.Set.Check(name), p.Lockout.Refusal())
}

// ClusterState does the same for requests that were already waiting for a node.
type ClusterState struct {
	*clusterstate.State

	Lockout *Tracker
}

// Known returns an error unless the purges and private patterns are current.
func (s ClusterState) Known() error { return cmp.Or(s.Lockout.Refusal(), s.State.Known()) }
