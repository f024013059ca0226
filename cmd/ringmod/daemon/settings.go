package daemon

import (
	"cmp"
	"context"

	"github.com/ringmod/ringmod/internal/controlplane/changeadmin"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/controlplane/settingsadmin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// newSettings returns the member's copy of the shared settings. Its callbacks use components that are built later.
func (b *base) newSettings() *revisions.Store {
	cfg := revisions.Config{
		Own:    &ringmodv1.SettingsSummary{},
		IsNode: b.Node,
		Nodes:  func() []string { return b.peers.UsableIDs() },
		Seeded: !b.Node || len(b.Join) > 0,
		Logger: b.log,
	}
	if b.Gateway {
		cfg.Own = &ringmodv1.SettingsSummary{
			OwnTokens: b.AuthFile != "", OwnRules: b.RulesFile != "", Intended: b.OwnSettings,
			RequiresTokens: b.RequireTokens, RequiresRules: b.RequireRules, Expires: !b.IsEdge(),
		}
	}
	exposesPrivate := b.HasPrivate() && b.AuthFile == ""
	switch {
	case !b.Node:
		cfg.Unreachable = func() error { return cmp.Or(b.lockout.Refusal(), b.routing.Ready()) }
		cfg.RequestConfirmation = func(ctx context.Context) { b.checkIn.RequestConfirmation(ctx) }
	case cfg.Seeded && !exposesPrivate:
		cfg.ServesAlone = func() bool { return !b.Membership.Seeks() && len(b.members.View().Current().Regions()) == 0 }
	}
	return revisions.New(cfg)
}

func (n *NodeRole) serveSettings(ctx context.Context, newDisk bool) *revisions.Node {
	changes, err := changelog.Open(n.disk.Tables())
	if err != nil {
		n.log.WarnContext(ctx, "cannot read the list of changes", "err", err)
	}
	stored := revisions.OpenNode(ctx, n.settings, revisions.NodeConfig{
		Dir:       n.DataDir,
		NewDisk:   newDisk,
		Peers:     n.peers,
		Changes:   changes,
		HasJoined: func() bool { return n.Membership.Entry().State != ring.Joining },
	})
	service := &settingsadmin.Service{
		Self:     n.ID,
		Node:     stored,
		Presence: n.presence,
		Members:  n.Membership,
		Private:  n.private,
		Logger:   n.log,

		Standalone: n.Gateway && n.LacksKeys(),
	}
	ringmodv1.RegisterSettingsServiceServer(n.server.services, service)
	n.run("settings", stored.Run)
	n.serveChanges(stored, newDisk)
	return stored
}

func (n *NodeRole) serveChanges(stored *revisions.Node, newDisk bool) {
	service := n.server.changes
	*service = changeadmin.Service{Node: stored, Peers: n.peers, Membership: n.Membership, Purges: n.Purger.List, Presence: n.presence}
	ringmodv1.RegisterChangeServiceServer(n.server.services, service)
	n.run("member-changes", func(ctx context.Context) error { return service.WatchMembers(ctx, newDisk) })
}

func (c *nodeClient) changes() changeadmin.Client {
	return changeadmin.Client{Nodes: c.preferred, Conns: c.conns}
}

func (b *base) reportEdits(task string, nodes *nodeClient) *changeadmin.FileReporter {
	reporter := changeadmin.NewFileReporter(b.ID, nodes.changes(), b.log)
	b.run(task, reporter.Run)
	return reporter
}
