package home

import (
	"context"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/render/godoc"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	pageSize      = 50
	maxQuery      = 1 << 10
	maxPrefixes   = 12 // of an import path, each of which costs a query
	searchTimeout = 10 * time.Second
)

type search struct {
	cfg      Config
	template *page.Template
}

// NewSearch returns the handler for /-/search.
func NewSearch(cfg Config) http.Handler {
	return &search{cfg, cfg.Site.Template(files, "search", nil, "modules.html")}
}

// searchData is the input of search.html.
type searchData struct {
	Text string // the substring that was searched for
	moduleList
	Purges []purged // that match the query
	// Doc is the command that shows the package, if the query names one of the standard library.
	Doc string
	// Fetch is the command that caches the module, if the query names one.
	Fetch string
	// The URLs of the two filters, and of other pages if they exist.
	All, Private, First, Next string
}

func (s *search) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	params, base := r.URL.Query(), s.cfg.Site.Base(r)
	text, private, token := strings.TrimSpace(strings.ToValidUTF8(params.Get("q"), "\uFFFD")), params.Get("private") == "1", params.Get("page")
	if len(text) > maxQuery {
		s.fail(w, r, status.Error(codes.InvalidArgument, "the query is longer than 1 KiB: search for part of a module path"))
		return
	}
	q := parseQuery(text)
	if q.advisory != "" {
		page.Redirect(w, r, base+"/-/security?id="+q.advisory)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), searchTimeout)
	defer cancel()
	listed, err := s.cfg.Inventory.ListModules(ctx, &ringmodv1.ListModulesRequest{
		Search: q.text, Private: private, PageSize: pageSize, PageToken: strings.ToValidUTF8(token, "?"),
	})
	result, _ := listed.Partial() // the template shows its coverage
	var modulePath string
	if err == nil && q.isPath && !private && token == "" {
		modulePath, err = s.resolve(ctx, q, result.GetModules())
	}
	switch {
	case err != nil:
		s.fail(w, r, err)
		return
	case modulePath != "" && module.Check(modulePath, q.version) == nil:
		page.Redirect(w, r, page.ModuleURL(base, modulePath, q.version)+q.text[len(modulePath):])
		return
	case modulePath != "": // the page knows whether /v2 is a directory of that module
		page.Redirect(w, r, page.ModuleURL(base, q.text, q.version))
		return
	}
	data := searchData{Text: q.text, moduleList: newModuleList(ctx, s.cfg.Refusals, result, private), All: searchURL(base, text, false, ""), Private: searchURL(base, text, true, "")}
	if token == "" && !private {
		data.Purges = s.purges(ctx, q)
	}
	if godoc.IsStandard(q.text) {
		data.Doc = "go doc " + q.text
	} else if q.isPath && strings.Contains(q.text, "/") {
		data.Fetch = "go get " + strings.TrimSuffix(q.text+"@"+q.version, "@")
	}
	if token != "" {
		data.First = searchURL(base, text, private, "")
	}
	if next := result.GetNextPageToken(); next != "" {
		data.Next = searchURL(base, text, private, next)
	}
	title := "Modules"
	if text != "" {
		title = text + " · Search"
	}
	s.template.Render(w, r, page.Page{Title: title, Section: "modules", Search: text, Data: data})
}

// resolve returns the module that contains the import path of q, or "" if the matches should be
// listed instead.
func (s *search) resolve(ctx context.Context, q query, matches []*ringmodv1.InventoryModule) (string, error) {
	for _, m := range matches {
		if m.GetModule() == q.text && (q.pasted || len(matches) == 1) {
			return q.text, nil
		}
	}
	if len(matches) > 0 {
		return "", nil
	}
	elements := strings.Split(path.Dir(q.text), "/")
	for n := min(len(elements), maxPrefixes); n > 0; n-- {
		prefix := strings.Join(elements[:n], "/")
		// A module sorts before the modules below it.
		result, err := s.cfg.Inventory.ListModules(ctx, &ringmodv1.ListModulesRequest{Pattern: prefix, PageSize: 1})
		if err != nil && status.Code(err) != codes.InvalidArgument { // not every prefix is a valid pattern
			return "", err
		}
		resp, _ := result.Partial() // without a match, the search results are shown with their own coverage
		if found := resp.GetModules(); len(found) > 0 && found[0].GetModule() == prefix {
			return prefix, nil
		}
	}
	return "", nil
}

// purged is a purged module or version.
type purged struct {
	module.Version
	Reason string
}

// purges returns the first purges that match a search and that the viewer may see.
func (s *search) purges(ctx context.Context, q query) (found []purged) {
	who, words := viewer.FromContext(ctx), catalog.ParseSearch(q.text)
	if len(words) == 0 {
		return nil
	}
	matching := sliceutil.Filter(s.cfg.Refusals.Purges.Named(), func(m module.Version) bool {
		return words.Match(m.Path) || strings.HasPrefix(q.text, m.Path+"/")
	})
	if len(matching) == 0 && q.isPath { // it may be below a purged directory
		matching = []module.Version{{Path: q.text, Version: q.version}}
	}
	for _, m := range matching {
		if r := s.cfg.Refusals.Purge(m); r != nil && who.CanRead(m.Path) && len(found) < pageSize {
			found = append(found, purged{m, r.Text})
		}
	}
	return found
}

func searchURL(base, text string, private bool, token string) string {
	params := url.Values{}
	if text != "" {
		params.Set("q", text)
	}
	if private {
		params.Set("private", "1")
	}
	if token != "" {
		params.Set("page", token)
	}
	return strings.TrimSuffix(base+"/-/search?"+params.Encode(), "?")
}

func (s *search) fail(w http.ResponseWriter, r *http.Request, err error) {
	m := page.Message{Status: http.StatusServiceUnavailable, Section: "modules", Title: "Search is unavailable"}
	switch cause := status.Convert(err); cause.Code() {
	case codes.InvalidArgument:
		m.Status, m.Title, m.Text = http.StatusBadRequest, "Invalid search", "Start a new search. Cause: "+cause.Message()+"."
	case codes.DeadlineExceeded, codes.Canceled:
		m.Text = "The nodes did not respond in time. Reload the page, or check the Cluster page."
	default:
		m.Text = "The module list could not be loaded: " + cause.Message() + "."
	}
	s.cfg.Site.Message(w, r, m)
}
