// Package gatewayconfig passes the cluster's settings to the parts of a gateway that use them. Package revisions
// stores and replicates the settings, and decides which are in force.
package gatewayconfig

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/policy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// KeyLifetime is how long after its creation a signing key verifies tokens. A key normally signs for one day.
const KeyLifetime = 8 * 24 * time.Hour

// Validity is how long a node's confirmation lets a gateway serve private modules. Nodes rely on this value
// when they decide that a silent gateway is harmless, so a later release must not raise it.
const Validity = 30 * time.Second

// Snapshot is the settings in force at one time. It is never modified, so a new pointer signals a change.
type Snapshot struct {
	Tokens string        // a valid token file, or "" if the cluster has none
	Rules  *policy.Rules // nil if the cluster has none
	URLs   []string      // of the gateways, as the operator named them
	// Restored is set if Tokens came from a backup, and no operator has confirmed them since.
	Restored bool

	// Keys verify sign-in tokens until KeyLifetime after their creation. They are sorted by age, oldest first.
	Keys []*ringmodv1.SigningKey
}

// Source provides the settings. It is safe for concurrent use.
type Source interface {
	// Snapshot is cheap, and never returns nil. Its result is valid only if Await has succeeded.
	Snapshot() *Snapshot
	// Await returns nil if the gateway knows the settings, or that there are none, and has the files that it
	// requires; it is then cheap. It waits for a limited time, and then returns a *cacheapi.Error with the reason Busy.
	Await(ctx context.Context) error
	// IsConfirmed reports whether the settings may be used for private modules at the given time: they are recent enough,
	// and their tokens are not restored. It is cheap.
	IsConfirmed(now time.Time) bool
	// AwaitConfirmed is like Await, but waits for IsConfirmed.
	AwaitConfirmed(ctx context.Context) error
}

// SigningKey returns the key for new tokens, or nil if none may be issued. It prefers the newest key that has had
// time to reach all gateways. Older ones may have been lost with the nodes, so that new gateways lack them.
func (s *Snapshot) SigningKey() (key *ringmodv1.SigningKey) {
	const spreadTime = 10 * time.Second
	for _, k := range s.Keys {
		age := time.Since(k.GetCreated().AsTime())
		if age < KeyLifetime/2 && (key == nil || age >= spreadTime) {
			key = k
		}
	}
	return key
}
