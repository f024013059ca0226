package daemon

import (
	"net/http"

	"github.com/ringmod/ringmod/gateway/access"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/catalog/vulnhttp"
)

// handlers returns the value of gateway.Config.Handlers.
func (g *gatewayRole) handlers(hooks http.Handler, readers *access.List) map[string]http.Handler {
	database := vulnhttp.New(vulnhttp.Config{Snapshot: g.vulns.source.Snapshot, Private: g.Private})
	return map[string]http.Handler{
		"/-/hooks/push": hooks,
		publish.Prefix:  g.publishing(readers),
		api.Prefix:      api.NewHandler(g.inventoryClient()),
		"/-/vulndb":     database,
		"/-/vulndb/":    database,
	}
}

// inventoryClient returns a client of the local node, or of the nearest nodes without one.
func (g *gatewayRole) inventoryClient() *api.Client {
	if g.local != nil {
		return &api.Client{Inventory: g.local.inventory.service, Impact: g.local.impact.service, Logger: g.log}
	}
	return &api.Client{Conns: g.conns, Logger: g.log, Nodes: func() []string {
		if g.members.View() == nil {
			return nil
		}
		return g.otherNodes(true)
	}}
}
