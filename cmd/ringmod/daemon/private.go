package daemon

import (
	"cmp"
	"context"
	"net/http"

	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/store/table"
)

// learnPrivate makes a node follow the private patterns of the other nodes, also across restarts.
func (b *base) learnPrivate(ctx context.Context, tables table.DB) {
	state := clusterstate.Open(ctx, clusterstate.Config{
		Cluster: b.Cluster, Self: b.ID, Tables: tables, Joined: b.Membership.Joined(), Membership: b.Membership, Private: b.private, Logger: b.log,
	})
	b.patterns = state
	b.run("settings-survey", func(ctx context.Context) error { return state.Survey(ctx, b.members, b.conns) })
	b.run("private-patterns", func(ctx context.Context) error { return state.Save(ctx, b.members) })
}

// clusterState returns what the member has learned from the nodes.
func (b *base) clusterState() *clusterstate.State { return cmp.Or(b.patterns, b.state) }

// newPublishHandler returns a handler that refuses a module that only the client treats as
// private, because a node would look it up upstream and in the checksum database.
func (b *base) newPublishHandler(nodes *nodeClient, tokens *access.List) http.Handler {
	return publish.New(publish.Config{
		Access: tokens,
		Send:   nodes.publish,
		Purges: b.Purges,
		Logger: b.log,
		CheckPrivate: func(ctx context.Context, path string) error {
			if err := b.private.Wait(ctx); err != nil {
				return err
			}
			if b.private.OnNodes(path) || egress.IsOffline(ctx, nodes.cluster.Get) {
				return nil
			}
			return &cacheapi.Error{Reason: cacheapi.Denied, Text: privacy.ErrOnlyOnClient.Error()}
		},
	})
}
