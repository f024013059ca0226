package daemon

import (
	"net/http"

	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/setup"
	"github.com/ringmod/ringmod/internal/webui/home"
	"github.com/ringmod/ringmod/internal/webui/page"
)

// webUI returns the handlers of the web UI by route, or nil if it is disabled.
func (g *gatewayRole) webUI(inventory *api.Client) map[string]http.Handler {
	if !g.WebUI {
		return nil
	}
	site := page.NewSite(page.Config{Version: Version(), Tokens: g.AuthFile != "", Logger: g.log, Base: func(r *http.Request) string {
		return setup.FromContext(r.Context()).Address.Path
	}})
	front := home.Config{Site: site, Inventory: inventory, VulnDB: !g.vulnSources.Off()}
	return map[string]http.Handler{
		"/":               home.New(front),
		"/-/search":       home.NewSearch(front),
		"/-/":             http.HandlerFunc(site.ServeNotFound),
		"/favicon.ico":    http.HandlerFunc(site.ServeIcon),
		page.AssetPrefix:  http.HandlerFunc(site.ServeAsset),
		page.ModulePrefix: g.modulePage(site, inventory),
		"/-/cluster":      g.clusterPage(site, inventory),
		"/-/security":     g.securityPage(site, inventory),
	}
}
