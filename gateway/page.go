package gateway

import (
	"bytes"
	"crypto/sha256"
	_ "embed" // page.html and page.css
	"encoding/base64"
	"html/template"
	"net/http"
	"net/url"
	"strings"

	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/internal/auth/viewer"
)

//go:embed page.html
var pageHTML string

//go:embed page.css
var pageCSS string

// page is the setup page, which is served at / when the web UI is disabled or overloaded.
type page struct {
	cfg      Config
	template *template.Template
	policy   string
	data     pageData
}

type pageData struct {
	setup.Info

	Style   template.CSS
	Version string
}

func newPage(cfg Config) *page {
	digest := sha256.Sum256([]byte(pageCSS))
	p := &page{
		cfg:      cfg,
		template: template.Must(template.New("page").Parse(pageHTML)),
		policy: "default-src 'none'; style-src 'sha256-" + base64.StdEncoding.EncodeToString(digest[:]) +
			"'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
		data: pageData{Style: template.CSS(pageCSS), Version: cfg.Version, Info: setup.Info{Sumdbs: cfg.Sumdbs, Cluster: cfg.Regions != nil}},
	}
	for _, list := range cfg.Upstreams {
		for entry := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || r == '|' }) {
			p.data.Upstreams = append(p.data.Upstreams, redact(entry))
		}
	}
	return p
}

// redact strips a URL's query, fragment and user info. Even a user name may be a token.
func redact(upstream string) string {
	u, err := url.Parse(strings.TrimSpace(upstream))
	if err != nil {
		return "(invalid URL)"
	}
	u.User, u.RawQuery, u.Fragment = nil, "", ""
	return u.String()
}

// info returns the setup page's data, with only the private patterns that r's client may see.
func (p *page) info(r *http.Request) setup.Info {
	info := p.data.Info
	info.Address = displayAddress(p.cfg.PublicURL, r)
	info.Gateways = p.cfg.gatewayURLs()
	info.Tokens = p.cfg.Access.HasTokens(r.Context())
	_, _, info.SignIn = p.cfg.Access.SignInClients(r.Context())
	info.Private = p.cfg.visiblePrivate(viewer.FromContext(r.Context()))
	if p.cfg.Regions != nil {
		for _, region := range p.cfg.Regions() {
			info.Regions = append(info.Regions, setup.Region(region))
		}
	}
	if p.cfg.Health != nil {
		info.Health = p.cfg.Health(r.Context())
	}
	return info
}

func (c *Config) visiblePrivate(v viewer.Viewer) string {
	return setup.VisiblePatterns(c.Private+","+c.NodesPrivate(), v)
}

func (g *Gateway) servePage(x *exchange, _ resource) {
	r, ok := g.withViewer(x, checkOptional)
	if !ok {
		return
	}
	data := g.page.data
	data.Info = g.page.info(r)
	g.page.write(x, g.page.template, data)
}

func (p *page) write(x *exchange, t *template.Template, data any) {
	var b bytes.Buffer
	if err := t.Execute(&b, data); err != nil {
		x.fail(err)
		return
	}
	h := x.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", p.policy)
	h.Set("Referrer-Policy", "no-referrer")
	h["X-Content-Type-Options"] = nosniff
	h.Set("Cache-Control", "no-cache")
	x.WriteHeader(http.StatusOK)
	if x.r.Method != http.MethodHead {
		_, _ = x.Write(b.Bytes())
	}
}
