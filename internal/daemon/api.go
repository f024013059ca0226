package daemon

import (
	"maps"
	"net/http"

	"github.com/ringmod/ringmod/gateway/access"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/catalog/api"
)

// handlers returns the value of gateway.Config.Handlers.
func (g *gatewayRole) handlers(hooks http.Handler, readers *access.List) map[string]http.Handler {
	database := g.vulnDBHandler()
	inventory := g.inventoryClient()
	all := map[string]http.Handler{
		"/-/hooks/push": hooks,
		publish.Prefix:  g.publishing(readers),
		api.Prefix:      api.NewHandler(inventory),
		"/-/vulndb":     database,
		"/-/vulndb/":    database,
	}
	maps.Copy(all, g.webUI(inventory))
	return all
}

// inventoryClient returns a client of the local node, or of the nearest nodes without one.
func (g *gatewayRole) inventoryClient() *api.Client {
	c := &api.Client{Policy: g.policy.engine, Get: g.nodes.Get, VulnDB: g.vulns.source.Snapshot, Logger: g.log}
	if g.local != nil {
		c.Inventory, c.Impact = g.local.inventory.service, g.local.impact.service
		return c
	}
	c.Conns, c.Nodes = g.conns, func() []string {
		if g.members.View() == nil {
			return nil
		}
		return g.otherNodes(true)
	}
	return c
}
