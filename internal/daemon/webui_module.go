package daemon

import (
	"net/http"

	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/webui/page"
)

func (g *gatewayRole) modulePage(*page.Site, *api.Client) http.Handler { return nil }
