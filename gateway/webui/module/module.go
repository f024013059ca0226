// Package module serves the pages of a module: its README, documentation, source, versions,
// requirements, users and vulnerabilities.
//
// It decides which version a page opens and which is marked as the latest. Package render produces the
// content of a zip.
//
// Browsing must not change what the cluster caches, so pages only peek at nodes: they fetch nothing, and do not
// count as a use. A module that the client may not read gets the same response as an absent one.
package module

import (
	"cmp"
	"context"
	"embed"
	"html/template"
	"log/slog"
	"net/http"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

//go:embed *.html *.css
var files embed.FS

const (
	section = "modules"
	// pageTimeout limits a request, and lookupTimeout each fact that a page can do without.
	pageTimeout   = time.Minute
	lookupTimeout = 3 * time.Second
)

// Inventory queries the cluster for the viewer in the context. *api.Client implements it.
type Inventory interface {
	ListVersions(context.Context, *ringmodv1.ListVersionsRequest) (coverage.Result[*ringmodv1.ListVersionsResponse], error)
	Uses(context.Context, *ringmodv1.UsesRequest) (coverage.Result[*ringmodv1.UsesResponse], error)
}

// Store reads what the nodes store. No method contacts upstream or the archive, or counts as a use.
type Store interface {
	// Open returns a stored file. The error matches fs.ErrNotExist if no node has it.
	Open(context.Context, target.Target) (*cacheapi.Object, error)
	// Stat is like Open, but the object has no body.
	Stat(context.Context, target.Target) (*cacheapi.Object, error)
	// Changes returns the upstream audit's open findings for a module. If some nodes did not
	// respond, it returns the findings of the others with an error.
	Changes(ctx context.Context, path string) ([]*ringmodv1.AuditFinding, error)
}

// Renderer renders the content of a zip. *render.Renderer implements it.
type Renderer interface {
	Overview(ctx context.Context, zipPath string, m module.Version, l render.Links) (*render.Overview, error)
	Package(ctx context.Context, zipPath string, m module.Version, dir string, l render.Links) (*render.Package, error)
	Source(ctx context.Context, zipPath string, m module.Version, name string, l render.Links) (*render.Source, error)
}

// Config configures the handler. Only Licenses, History, Private, TempDir and Logger are optional.
type Config struct {
	Site      *page.Site
	Inventory Inventory
	Store     Store
	Renderer  Renderer
	Refusals  refusal.Checker
	// Licenses looks up the licenses of a version; see licenses.Client.Get.
	Licenses func(context.Context, policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error)
	// History queries the list of changes.
	History func(context.Context, *ringmodv1.ListChangesRequest) (*ringmodv1.ListChangesResponse, error)
	// VulnDB returns the vulnerability database, without loading it from its source.
	VulnDB func(context.Context) (*vulndb.Snapshot, error)
	// Private reports whether a module is private, so that its records are not linked to public sites. It may be nil.
	Private func(path string) bool
	// TempDir is the directory for copies of zips. The default is the system's.
	TempDir string
	Logger  *slog.Logger
}

// Handler serves the pages under page.ModulePrefix.
type Handler struct {
	cfg       Config
	page      *page.Template
	fragments *template.Template
	zips      *zipCache
	rendered  *memo[*fragment]
	goMods    *memo[*goMod]
	changes   *memo[*changes]
	sending   *semaphore.Weighted // bytes of content in responses
}

// New returns a Handler. The caller must close it.
func New(cfg Config) *Handler {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Handler{
		cfg:       cfg,
		page:      cfg.Site.Template(files, "module", pageFuncs(cfg.Private)),
		fragments: template.Must(template.New("").Funcs(fragmentFuncs()).ParseFS(files, "content.html")),
		zips:      newZipCache(cfg.TempDir, maxZip, maxZips),
		rendered:  newMemo[*fragment](maxRendered),
		goMods:    newMemo[*goMod](maxGoMods),
		changes:   newMemo[*changes](maxChanges),
		sending:   semaphore.NewWeighted(maxSending),
	}
}

// Close removes the temporary files.
func (h *Handler) Close() { h.zips.close() }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
	defer cancel()
	loc, problem := parseLocation(r.URL)
	if problem != nil {
		h.message(w, r, *problem)
		return
	}
	v, covered, err := h.find(ctx, loc)
	if err != nil {
		h.message(w, r, page.Message{Status: http.StatusServiceUnavailable, Title: "The inventory is unavailable", Text: page.Sentence(status.Convert(err).Message())})
		return
	}
	if v != nil {
		v.Base = h.cfg.Site.Base(r)
		h.load(ctx, v)
	}
	if v == nil || v.lacksMajorVersion() {
		m := absent(loc, covered)
		m.Notes = h.history(ctx, module.Version{Path: loc.path, Version: loc.version})
		h.message(w, r, m)
		return
	}
	defer h.reserveResponse(ctx, v)()
	h.page.Render(w, r, page.Page{Title: v.title(), Section: section, Status: v.status(), Data: v})
}

func (h *Handler) message(w http.ResponseWriter, r *http.Request, m page.Message) {
	m.Section = section
	h.cfg.Site.Message(w, r, m)
}

// absent explains that no visible module matches. A hidden module gets the same page as an unknown one.
func absent(loc location, covered *ringmodv1.Coverage) page.Message {
	if loc.version != "" && len(loc.candidates()) == 0 {
		return page.Message{
			Status: http.StatusNotFound, Title: "No such version", Command: "go list -m -versions " + loc.path,
			Text: loc.path + " cannot have the version " + loc.version + ", because a module's path ends with its major version from /v2 on.",
		}
	}
	m := page.Message{
		Status: http.StatusNotFound, Title: "Module not found", OfferSignIn: true,
		Text:    "No module for " + loc.path + " is cached, or you do not have access to it. A module appears here after its first download through this proxy.",
		Command: "go get " + loc.path + "@" + cmp.Or(loc.version, "latest"),
	}
	if covered.GetPartial() {
		m.Status, m.Title = http.StatusServiceUnavailable, "Module not found on the reachable nodes"
		m.Text += " This result may be incomplete: " + coverage.Describe(covered) + "."
	}
	return m
}
