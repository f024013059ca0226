// Package home serves the web UI's home page, sign-in and module search.
package home

import (
	"context"
	"embed"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/cookies"
	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

//go:embed *.html *.css
var files embed.FS

const (
	refreshInterval = 5 * time.Second
	previewSize     = 8
	previewTimeout  = 1500 * time.Millisecond
)

// Inventory lists the modules that the context's viewer may see. Its errors are gRPC status errors
// that the viewer may see.
type Inventory interface {
	ListModules(context.Context, *ringmodv1.ListModulesRequest) (coverage.Result[*ringmodv1.ListModulesResponse], error)
}

// Config configures the handlers.
type Config struct {
	Site      *page.Site
	Inventory Inventory
	Refusals  refusal.Checker
	// VulnDB reports whether the setup instructions include the govulncheck command.
	VulnDB func() bool
}

type handler struct {
	cfg      Config
	template *page.Template
}

// New returns the handler for "/". It describes the gateway in [setup.FromContext].
func New(cfg Config) http.Handler {
	return &handler{cfg, cfg.Site.Template(files, "home", template.FuncMap{"markup": setup.Markup}, "modules.html")}
}

// homeData is the input of home.html.
type homeData struct {
	setup.Info

	Optional []setup.Step
	// The list is the start of the modules. Its Result is nil if it was not requested, or if Failed.
	moduleList
	Failed, InUse bool
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	info := setup.FromContext(r.Context())
	if query := r.URL.Query(); query.Has(cookies.SignInParameter) {
		h.signIn(w, r, info, query.Get(cookies.SignInParameter))
		return
	}
	data := homeData{Info: info, Optional: info.OptionalSteps()}
	if h.cfg.VulnDB() {
		data.Optional = append([]setup.Step{{
			Text:    "To check a project against this proxy's vulnerability database:",
			Command: "govulncheck -db " + setup.Quote(info.Address.URL()+"/-/vulndb") + " ./...",
		}}, data.Optional...)
	}
	// Only a browser that opens the page asks for HTML. Probes and live updates do not query the inventory.
	if r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), "text/html") {
		h.preview(r.Context(), &data)
	}
	h.template.Render(w, r, page.Page{Title: "Go module proxy", Section: "home", Refresh: refreshInterval, Data: data})
}

// preview lists the viewer's first modules. It prefers those in use, and then private ones.
func (h *handler) preview(ctx context.Context, data *homeData) {
	if len(viewer.FromContext(ctx).Read) == 0 {
		data.Result = &ringmodv1.ListModulesResponse{}
		return
	}
	ctx, cancel := context.WithTimeout(ctx, previewTimeout)
	defer cancel()
	for _, filter := range []struct{ inUse, private bool }{{true, true}, {true, false}, {false, true}, {false, false}} {
		result, err := h.cfg.Inventory.ListModules(ctx, &ringmodv1.ListModulesRequest{InUse: filter.inUse, Private: filter.private, PageSize: previewSize})
		if err != nil {
			data.Result, data.Failed = nil, true
			return
		}
		data.Result, _ = result.Partial() // the template shows its coverage
		if len(data.Result.GetModules()) == 0 {
			continue
		}
		if c := data.Result.GetCoverage(); filter.inUse && c != nil { // a sample does not claim to have all modules in use
			isLoss := func(g *ringmodv1.Gap) bool { return g.GetReason() == ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS }
			data.Result.Coverage = coverage.New(slices.DeleteFunc(c.GetGaps(), isLoss)...)
		}
		data.moduleList, data.InUse = newModuleList(ctx, h.cfg.Refusals, data.Result, filter.private), filter.inUse
		return
	}
}
