package daemon

import (
	"net/http"

	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/webui/page"
)

// webUI returns the handlers of the web UI by route.
func (g *gatewayRole) webUI(inventory *api.Client) map[string]http.Handler {
	site := page.NewSite(page.Config{Version: Version(), Tokens: g.AuthFile != "", Logger: g.log, Base: func(*http.Request) string {
		if g.public == nil {
			return ""
		}
		return g.public.Path
	}})
	return map[string]http.Handler{
		page.AssetPrefix:  http.HandlerFunc(site.ServeAsset),
		page.ModulePrefix: g.modulePage(site, inventory),
		"/-/cluster":      g.clusterPage(site, inventory),
		"/-/security":     g.securityPage(site, inventory),
	}
}
