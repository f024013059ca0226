// Package page renders the layout that all pages of the web UI share, and serves their assets.
package page

import (
	"bytes"
	"cmp"
	"embed"
	"html/template"
	"io/fs"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/internal/auth/viewer"
)

//go:embed *.html *.css *.js *.svg
var files embed.FS

// contentSecurityPolicy permits only the UI's own assets. Inline scripts and styles are blocked.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Config configures a Site.
type Config struct {
	Version string
	// Tokens, if set, reports whether the gateway has a token file, so that signing in can reveal more.
	Tokens func(*http.Request) bool
	// Account, if set, reports whether people can sign in with their company account, and whether the request's browser has done so.
	Account func(*http.Request) (available, signedIn bool)
	// Base returns the path prefix under which the client reaches the gateway, without a trailing
	// slash. If nil, there is none.
	Base   func(*http.Request) string
	Logger *slog.Logger
}

// Site is the layout and the assets of one gateway's UI. Call Template before serving requests.
type Site struct {
	cfg     Config
	assets  assets
	message *Template
}

// NewSite returns a Site.
func NewSite(cfg Config) *Site {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s := &Site{cfg: cfg, assets: assets{}}
	for _, name := range []string{"site.css", "site.js", "icon.svg"} {
		s.assets.add(files, name)
	}
	s.message = s.Template(files, "message", nil)
	return s
}

// Base returns the path prefix for links in the response to r.
func (s *Site) Base(r *http.Request) string {
	if s.cfg.Base == nil {
		return ""
	}
	return s.cfg.Base(r)
}

// Template is one kind of page.
type Template struct {
	site  *Site
	html  *template.Template
	style string // the name of its own style sheet, if any
}

// Template parses NAME.html, which must define "main", into the layout. If NAME.css exists, the
// page links to it. partials name further files to parse. Template panics on an error, because the
// files are embedded.
func (s *Site) Template(fsys fs.FS, name string, extra template.FuncMap, partials ...string) *Template {
	html := template.New("layout.html").Funcs(funcs()).Funcs(template.FuncMap{"asset": s.assets.path}).Funcs(extra)
	t := &Template{site: s, html: template.Must(template.Must(html.ParseFS(files, "layout.html")).ParseFS(fsys, append(partials, name+".html")...))}
	if _, err := fs.Stat(fsys, name+".css"); err == nil {
		t.style = name + ".css"
		s.assets.add(fsys, t.style)
	}
	return t
}

// Page is the content of a response.
type Page struct {
	Title string
	// Section is the current item of the navigation: "home", "modules", "cluster", "security" or "changes".
	Section string
	// Status is the HTTP status. Zero means 200.
	Status int
	// Refresh is how often the script reloads the elements that have an ID and the attribute
	// data-live. Zero disables it.
	Refresh time.Duration
	// Search is the text in the header's search field.
	Search string
	// Data is passed to the template as .Data.
	Data any
}

// view is the value of dot in a template.
type view struct {
	Page

	Base, Version, Style string
	Viewer               viewer.Viewer
	// SignIn is the URL at which an anonymous client signs in, or empty.
	SignIn string
	// Accounts is a result of Config.Account. SignedIn is set if the browser has an account or a static token.
	Accounts, SignedIn bool
}

// Render writes a page. Pages depend on the token, so they are never stored by caches.
func (t *Template) Render(w http.ResponseWriter, r *http.Request, p Page) {
	s := t.site
	v := view{Page: p, Base: s.Base(r), Version: s.cfg.Version, Style: t.style, Viewer: viewer.FromContext(r.Context())}
	if s.cfg.Account != nil {
		v.Accounts, v.SignedIn = s.cfg.Account(r)
	}
	if _, _, isStatic := r.BasicAuth(); isStatic && v.Viewer.Name != "" {
		v.SignedIn = true
	}
	if s.cfg.Tokens != nil && s.cfg.Tokens(r) && v.Viewer.Name == "" {
		v.SignIn = signInURL(v.Base, r, v.Accounts)
	}
	var body bytes.Buffer
	if err := t.html.Execute(&body, v); err != nil {
		s.cfg.Logger.ErrorContext(r.Context(), "failed to render a page", "path", r.URL.Path, "err", err)
		w.Header().Set("Cache-Control", "no-store")
		http.Error(w, "failed to render the page; see the gateway's log", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	content := body.Bytes()
	if acceptsGzip(h, r) {
		content = compress(content)
		h.Set("Content-Encoding", "gzip")
	}
	h.Set("Content-Length", strconv.Itoa(len(content)))
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(cmp.Or(p.Status, http.StatusOK))
	if r.Method != http.MethodHead {
		_, _ = w.Write(content)
	}
}

// Message is a page that explains why there is nothing to show.
type Message struct {
	Status      int
	Section     string
	Title, Text string
	// Notes are further paragraphs.
	Notes []string
	// Command is a command that fixes the cause, if there is one.
	Command string
	// OfferSignIn adds a sign-in button for anonymous clients.
	OfferSignIn bool
}

// Message writes m.
func (s *Site) Message(w http.ResponseWriter, r *http.Request, m Message) {
	s.message.Render(w, r, Page{Title: m.Title, Section: m.Section, Status: m.Status, Data: m})
}

// ServeNotFound responds to a path that no page has.
func (s *Site) ServeNotFound(w http.ResponseWriter, r *http.Request) {
	s.Message(w, r, Message{Status: http.StatusNotFound, Title: "Page not found", Text: "There is no page at this address. Check the URL, or search for a module."})
}
