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

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

//go:embed page.html
var pageHTML string

//go:embed page.css
var pageCSS string

// page is what a browser sees at /.
type page struct {
	cfg      Config
	template *template.Template
	policy   string
	data     pageData
}

type pageData struct {
	Style     template.CSS
	At        address
	Loopback  bool // At is one, where containers have their own
	Tokens    bool // are wanted for some modules at least
	Version   string
	Upstreams []string
	Sumdbs    []string
	Cluster   bool
	Regions   []Region
	Verdict   string // "ok", "degraded" or "failing"; empty: not known
	Reasons   []*ringmodv1.HealthReason
}

func newPage(cfg Config) *page {
	digest := sha256.Sum256([]byte(pageCSS))
	p := &page{
		cfg:      cfg,
		template: template.Must(template.New("page").Parse(pageHTML)),
		policy: "default-src 'none'; style-src 'sha256-" + base64.StdEncoding.EncodeToString(digest[:]) +
			"'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
		data: pageData{Style: template.CSS(pageCSS), Tokens: cfg.Access != nil, Version: cfg.Version, Sumdbs: cfg.Sumdbs, Cluster: cfg.Regions != nil},
	}
	for _, list := range cfg.Upstreams {
		for entry := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || r == '|' }) {
			p.data.Upstreams = append(p.data.Upstreams, redact(entry))
		}
	}
	return p
}

// redact strips what may be secret of an upstream: user, password (a token may
// be either), query and fragment.
func redact(upstream string) string {
	u, err := url.Parse(strings.TrimSpace(upstream))
	if err != nil {
		return "(invalid URL)"
	}
	u.User, u.RawQuery, u.Fragment = nil, "", ""
	return u.String()
}

func (p *page) serve(x *exchange) {
	data := p.data
	data.At = addressOf(p.cfg.PublicURL, x.r)
	if p.cfg.PublicURL == nil {
		data.At = data.At.forwarded(x.r.Header)
	}
	data.Loopback = isLoopback(data.At.Host)
	if p.cfg.Regions != nil {
		data.Regions = p.cfg.Regions()
	}
	if p.cfg.Health != nil {
		h := p.cfg.Health(x.r.Context())
		data.Verdict, data.Reasons = strings.ToLower(strings.TrimPrefix(h.GetVerdict().String(), "HEALTH_VERDICT_")), h.GetReasons()
	}
	p.write(x, p.template, data)
}

// write answers with a page.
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
