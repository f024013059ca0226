package daemon

import (
	"net/http"

	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/webui/page"
	"github.com/ringmod/ringmod/internal/webui/security"
)

func (g *gatewayRole) securityPage(site *page.Site, inventory *api.Client) http.Handler {
	return security.New(security.Config{Site: site, Catalog: inventory, Database: g.vulns.source.Peek, Private: g.isPrivate, Logger: g.log})
}
