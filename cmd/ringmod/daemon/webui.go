package daemon

import (
	"context"
	"net/http"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/gateway/webui/changespage"
	"github.com/ringmod/ringmod/gateway/webui/clusterpage"
	"github.com/ringmod/ringmod/gateway/webui/history"
	"github.com/ringmod/ringmod/gateway/webui/home"
	"github.com/ringmod/ringmod/gateway/webui/module"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/pagestatus"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/gateway/webui/security"
	"github.com/ringmod/ringmod/gateway/webui/signin"
	"github.com/ringmod/ringmod/gateway/webui/storedfiles"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/catalog/licenses"
	"github.com/ringmod/ringmod/internal/version"
)

// webUI returns the handlers of the web UI by URL path.
func (b *base) webUI(
	nodes *nodeClient, inventory *api.Client, detected *licenses.Client, status *pagestatus.Source, tokens *access.List,
) map[string]http.Handler {
	site := page.NewSite(page.Config{
		Version: version.String(), Logger: b.log,
		Tokens: func(r *http.Request) bool { return tokens.HasTokens(r.Context()) },
		Base:   func(r *http.Request) string { return setup.FromContext(r.Context()).Address.Path },
		Account: func(r *http.Request) (available, signedIn bool) {
			_, _, available = tokens.SignInClients(r.Context())
			return available, available && signin.HasToken(r)
		},
	})
	accounts := b.newSignIn(site, tokens)
	refusals := refusal.Checker{Purges: b.Purges, Decide: inventory.Policy.Decide}
	front := home.Config{Site: site, Inventory: inventory, Refusals: refusals, VulnDB: func() bool { return !nodes.vulnDB.Disabled() }}

	renderer := render.New(render.Config{Logger: b.log})
	modules := module.New(module.Config{
		Site:      site,
		Inventory: inventory,
		Store:     storedfiles.Store{Conns: nodes.conns, Ranked: nodes.ranked, Preferred: nodes.preferred, Peek: nodes.peek, Logger: b.log},
		Renderer:  renderer,
		Refusals:  refusals,
		Licenses:  detected.Get,
		History:   nodes.changes().List,
		VulnDB:    nodes.vulnDB.Peek,
		Private:   b.private.Contains,
		Logger:    b.log,
	})
	b.closers = append(b.closers, modules.Close, renderer.Close)

	traffic := history.New(b.Metrics)
	b.run("traffic-history", traffic.Run)
	topology := clusterpage.Config{Site: site, Self: b.ID, Status: status.Status, View: b.members.View, History: traffic, Usage: inventory.Usage}
	findings := security.Config{Site: site, Catalog: inventory, Database: nodes.vulnDB.Peek, Private: b.private.Contains, Logger: b.log}

	return map[string]http.Handler{
		"/":               home.New(front),
		"/-/search":       home.NewSearch(front),
		"/-/":             http.HandlerFunc(site.ServeNotFound),
		"/favicon.ico":    http.HandlerFunc(site.ServeIcon),
		page.AssetPrefix:  http.HandlerFunc(site.ServeAsset),
		page.ModulePrefix: modules,
		page.SignInPrefix: accounts,
		"/-/sign-out":     http.HandlerFunc(accounts.SignOut),
		"/-/cluster":      clusterpage.New(topology),
		"/-/changes":      changespage.New(site, nodes.changes().List),
		"/-/security":     security.New(findings),
	}
}

func (b *base) newSignIn(site *page.Site, tokens *access.List) *signin.Handler {
	return signin.New(signin.Config{
		Site: site, Discover: tokens.Discover, Exchange: tokens.Exchange, Logger: b.log,
		Client: func(ctx context.Context) (oidc.Client, bool) {
			_, web, ok := tokens.SignInClients(ctx)
			return web, ok
		},
		Identify: func(ctx context.Context, token string) (string, error) {
			v, verdict := tokens.Identify(ctx, http.Header{"Authorization": {"Bearer " + token}})
			return v.Name, verdict.Err
		},
	})
}
