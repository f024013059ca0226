package daemon

import (
	"net/http"

	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/webui/cluster"
	"github.com/ringmod/ringmod/internal/webui/history"
	"github.com/ringmod/ringmod/internal/webui/page"
)

func (g *gatewayRole) clusterPage(site *page.Site, _ *api.Client) http.Handler {
	traffic := history.New(g.Metrics)
	g.tasks = append(g.tasks, traffic.Run)
	return cluster.New(cluster.Config{Site: site, Self: g.ID, Status: g.pageStatus, View: g.members.View, History: traffic})
}
