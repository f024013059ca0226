package daemon

import (
	"path/filepath"
	"slices"

	"github.com/ringmod/ringmod/internal/catalog/age"
	"github.com/ringmod/ringmod/internal/catalog/age/observed"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/peer"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// agesFile stores the evidence of ages in the data directory.
const agesFile = "ages"

type nodeAges struct{ keeper *age.Keeper }

type gatewayAges struct{ client policy.Ages }

func (n *NodeRole) openAges(others *peer.Peers) {
	cfg := age.Config{
		File: filepath.Join(n.DataDir, agesFile), Nodes: func() []string { return n.otherNodes(true) }, Conns: n.conns,
		Disk: n.disk, Get: n.node.Get, Peek: others.Peek, Private: n.Private, Offline: n.Offline || n.upstream.Offline(), Logger: n.log,
	}
	if len(n.dbs) > 0 {
		cfg.Database, cfg.Shipped = n.dbs[0], observed.Pairs(n.dbs[0].Key())
	}
	n.ages.keeper = age.NewKeeper(cfg)
	ringmodv1.RegisterAgeServiceServer(n.grpc, n.ages.keeper)
	n.tasks = append(n.tasks, n.ages.keeper.Run)
}

func (g *gatewayRole) openAges() {
	cfg := age.ClientConfig{Self: g.ID, Nodes: g.nodesFor, Conns: g.conns, Private: g.Private, Logger: g.log}
	if g.local != nil {
		cfg.Local = g.local.ages.keeper
	}
	client := age.NewClient(cfg)
	g.ages.client = client
	g.tasks = append(g.tasks, client.Run)
	g.drops = append(g.drops, func(func(string) bool) { client.DropUnrecorded() })
}

// nodesFor returns the usable nodes, starting with those that rank for t in this region.
func (g *gatewayRole) nodesFor(t target.Target) []string {
	rest := g.otherNodes(true)
	if g.local != nil {
		rest = slices.Insert(rest, 0, g.ID)
	}
	view := g.members.View()
	if view == nil {
		return rest
	}
	var first []string
	table := view.Current()
	for _, rank := range table.Ranks(g.Region, ring.OfTarget(t)) {
		if i := slices.Index(rest, table.Member(rank).ID); i >= 0 {
			first = append(first, rest[i])
			rest = slices.Delete(rest, i, i+1)
		}
	}
	return append(first, rest...)
}

// Ages returns the gateway's source of ages, or nil in a process without a gateway.
func (p *Process) Ages() policy.Ages {
	if p.gateway == nil {
		return nil
	}
	return p.gateway.ages.client
}
