// Package security serves the page that lists vulnerable versions in use and recent policy decisions.
package security

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"html/template"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

//go:embed security.html security.css
var files embed.FS

const (
	pageSize = 15 // versions
	refresh  = 5 * time.Second
	// oldDatabase is the age at which the page warns. The Go database changes most weeks.
	oldDatabase = 14 * 24 * time.Hour
	maxID       = 100
	// liveHeader marks the requests with which the script updates a page.
	liveHeader = "Ringmod-Live"
)

// Catalog answers queries for the viewer in the context.
type Catalog interface {
	Vulns(ctx context.Context, req *ringmodv1.VulnsRequest) (coverage.Result[*ringmodv1.VulnsResponse], error)
	ListVersions(ctx context.Context, req *ringmodv1.ListVersionsRequest) (coverage.Result[*ringmodv1.ListVersionsResponse], error)
	Decisions(ctx context.Context, pattern string, limit int) *ringmodv1.ListDecisionsResponse
}

// Config configures the page.
type Config struct {
	Site    *page.Site
	Catalog Catalog
	// Database returns the cluster's vulnerability database without loading it from its sources.
	Database func(context.Context) (*vulndb.Snapshot, error)
	// Private reports whether a module is private. It may be nil.
	Private func(path string) bool
	Logger  *slog.Logger // optional
}

type handler struct {
	cfg      Config
	template *page.Template
	reports  *reports
}

// New returns the handler of /-/security.
func New(cfg Config) http.Handler {
	log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &handler{cfg: cfg, reports: newReports(cfg.Catalog, log), template: cfg.Site.Template(files, "security", template.FuncMap{
		"advisoryURL": func(f *ringmodv1.VulnFinding) string { return AdvisoryURL(f.GetId(), f.GetModule(), cfg.Private) },
		"outcome":     outcomeOf,
		"int":         func(n int) string { return page.Number(uint64(n)) },
	})}
}

// filter selects findings. Pattern also selects decisions.
type filter struct{ Pattern, ID string }

// query returns the query string of a page of results.
func (f filter) query(number int) string {
	q := url.Values{"page": {strconv.Itoa(number)}}
	if f.Pattern != "" {
		q.Set("pattern", f.Pattern)
	}
	if f.ID != "" {
		q.Set("id", f.ID)
	}
	return "?" + q.Encode()
}

// content is the data of the template.
type content struct {
	Filter filter
	// Problem explains why Report is nil.
	Problem *problem
	Report  *report
	// Versions is the current page of the report. Previous and Next are query strings, or empty.
	Versions       []*version
	Page, Pages    int
	Previous, Next string

	Database  *database // nil if there is none
	Decisions *ringmodv1.ListDecisionsResponse
}

type problem struct{ Title, Text, Command string }

type database struct {
	Sources           []string
	Modified, Checked time.Time
	Old               bool
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, query := r.Context(), r.URL.Query()
	if len(viewer.FromContext(ctx).Read) == 0 {
		h.cfg.Site.Message(w, r, page.Message{
			Section: "security", Title: "Sign in to see security findings", OfferSignIn: true,
			Text: "This page lists vulnerabilities and policy decisions for the modules that your token can read.",
		})
		return
	}
	c := &content{Filter: filter{Pattern: strings.TrimSpace(query.Get("pattern")), ID: strings.TrimSpace(query.Get("id"))}}
	code := http.StatusOK
	pattern, err := catalog.Pattern(c.Filter.Pattern)
	if err == nil && (len(c.Filter.ID) > maxID || strings.ContainsFunc(c.Filter.ID, func(r rune) bool { return r <= ' ' || r > '~' })) {
		err = status.Error(codes.InvalidArgument, "invalid advisory ID: enter one ID, such as GO-2022-1059 or CVE-2022-32149")
	}
	if err != nil {
		code, pattern = http.StatusBadRequest, ""
	} else {
		err = h.addFindings(ctx, c, filter{pattern, c.Filter.ID}, r.Header.Get(liveHeader) != "")
	}
	if err != nil {
		c.Problem = problemOf(err)
	} else {
		c.paginate(query.Get("page"))
	}
	c.Decisions = h.cfg.Catalog.Decisions(ctx, pattern, 0)
	h.template.Render(w, r, page.Page{Title: "Security", Section: "security", Status: code, Refresh: refresh, Data: c})
}

func (h *handler) addFindings(ctx context.Context, c *content, f filter, live bool) error {
	// Catalog.Vulns would load a missing database from its sources.
	db, err := h.cfg.Database(ctx)
	if err != nil {
		return err
	}
	c.Database = describe(db.Meta(), viewer.FromContext(ctx).Admin)
	c.Report, err = h.reports.get(ctx, db, f, live)
	return err
}

func describe(m vulndb.Meta, admin bool) *database {
	return &database{Sources: Sources(m, admin), Modified: m.Modified, Checked: m.Checked, Old: time.Since(m.Modified) > oldDatabase}
}

// Sources names the sources of a database. Only admins see the paths of local directories.
func Sources(m vulndb.Meta, admin bool) []string {
	var sources []string
	for _, source := range m.Sources {
		if !admin && strings.HasPrefix(source, "file:") {
			source = "local files"
		}
		sources = append(sources, source)
	}
	return sliceutil.Unique(sources)
}

// paginate selects a page of the report. A number out of range selects the nearest page, because
// the report can shrink between requests.
func (c *content) paginate(number string) {
	all := c.Report.Versions
	n, _ := strconv.Atoi(number)
	c.Pages = max(1, (len(all)+pageSize-1)/pageSize)
	c.Page = min(max(n, 1), c.Pages)
	c.Versions = all[(c.Page-1)*pageSize : min(c.Page*pageSize, len(all))]
	if c.Page > 1 {
		c.Previous = c.Filter.query(c.Page - 1)
	}
	if c.Page < c.Pages {
		c.Next = c.Filter.query(c.Page + 1)
	}
}

func problemOf(err error) *problem {
	text := page.Sentence(status.Convert(err).Message())
	switch code := status.Code(err); {
	case errors.Is(err, vulndb.ErrNotLoaded):
		return &problem{
			Title: "The vulnerability database is not loaded", Command: "ringmod vuln",
			Text: "No version has been checked. Viewing this page does not download the database. An operator can load it with this command; the cluster then keeps it up to date.",
		}
	case errors.Is(err, vulndb.ErrDisabled), code == codes.FailedPrecondition:
		return &problem{Title: "Vulnerability checks are off", Text: "No version has been checked. To turn the checks on, start the nodes without --vulndb off."}
	case code == codes.InvalidArgument:
		return &problem{Title: "Invalid filter", Text: text}
	case code == codes.NotFound:
		return &problem{Title: "Unknown advisory", Text: text}
	}
	return &problem{Title: "Versions could not be checked", Text: text}
}

// outcome is the badge of a decision.
type outcome struct{ Label, Class string }

func outcomeOf(d *ringmodv1.PolicyDecision) outcome {
	switch {
	case d.GetDenied():
		return outcome{"denied", "bad"}
	case d.GetDryRun():
		return outcome{"dry run", "warn"}
	case d.GetException() != "":
		return outcome{"exception", "info"}
	}
	return outcome{"grace period", "warn"}
}
