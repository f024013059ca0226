// Package changespage serves the list of changes to admins.
package changespage

import (
	"context"
	"embed"
	"html/template"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

//go:embed *.html *.css
var files embed.FS

const (
	section     = "changes"
	pageSize    = 100
	shownItems  = 10
	listTimeout = 15 * time.Second
)

// data is that of changes.html.
type data struct {
	*ringmodv1.ListChangesResponse

	Query   url.Values
	Problem string // with a filter; there is no response then
	Older   string // the URL of the next page, if any
}

// New returns the page's handler.
func New(site *page.Site, list func(context.Context, *ringmodv1.ListChangesRequest) (*ringmodv1.ListChangesResponse, error)) http.Handler {
	t := site.Template(files, "changes", template.FuncMap{
		"kinds": changelog.Kinds, "when": changelog.When, "losses": changelog.Losses,
		"describe": func(c *ringmodv1.Change) string { return changelog.Describe(c, shownItems) },
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse := func(code int, title, text string) {
			site.Message(w, r, page.Message{Status: code, Section: section, Title: title, Text: text, OfferSignIn: true})
		}
		if !viewer.FromContext(r.Context()).SeesCauses() { // reasons and rules can name any module
			refuse(http.StatusForbidden, "Only admins can see changes", "This page requires an admin who can read all modules.")
			return
		}
		query := r.URL.Query()
		req, err := parseQuery(query)
		if err != nil {
			t.Render(w, r, page.Page{Title: "Changes", Section: section, Status: http.StatusBadRequest, Data: data{Query: query, Problem: page.Sentence(err.Error())}})
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), listTimeout)
		defer cancel()
		resp, err := list(ctx, req)
		if err != nil {
			refuse(http.StatusServiceUnavailable, "The list of changes is unavailable", "The nodes did not respond. Check the cluster page.")
			return
		}
		d := data{ListChangesResponse: resp, Query: query}
		if resp.GetNextPageToken() != "" {
			query.Set("page", resp.GetNextPageToken())
			d.Older = site.Base(r) + "/-/changes?" + query.Encode()
		}
		t.Render(w, r, page.Page{Title: "Changes", Section: section, Data: d})
	})
}

func parseQuery(query url.Values) (*ringmodv1.ListChangesRequest, error) {
	get := func(name string) string { return textfmt.Line(query.Get(name), changelog.MaxText) }
	req, err := changelog.NewRequest(get("subject"), get("by"), get("since"), strings.Fields(get("kind")))
	if err == nil {
		req.PageSize, req.PageToken = pageSize, get("page")
	}
	return req, err
}
