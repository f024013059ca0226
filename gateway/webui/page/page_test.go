package page_test

import (
	"compress/gzip"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
)

func newSite() *page.Site {
	return page.NewSite(page.Config{Tokens: func(*http.Request) bool { return true }, Base: func(*http.Request) string { return "/go" }})
}

func get(h http.HandlerFunc, url string, header ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	h(w, r)
	return w
}

func TestPageIsNotStoredAndRunsNoForeignCode(t *testing.T) {
	t.Parallel()
	const hostile = "<script>\x1b\u202e"
	w := get(func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(viewer.NewContext(r.Context(), viewer.Viewer{Name: hostile}))
		newSite().Message(w, r, page.Message{Status: http.StatusGone, Title: hostile, Text: hostile})
	}, "/")
	if body := w.Body.String(); w.Code != http.StatusGone || strings.Contains(body, "<script>") || strings.ContainsAny(body, "\x1b\u202e") || strings.Contains(body, "sign-in") {
		t.Errorf("got %d %s", w.Code, body)
	}
	policy := w.Header().Get("Content-Security-Policy")
	if !strings.HasPrefix(policy, "default-src 'none';") || strings.Contains(policy, "unsafe") || w.Header().Get("Cache-Control") != "no-store" {
		t.Errorf("got headers %v", w.Header())
	}
}

func TestLinksHaveThePrefixAndAssetsAreCachedByContent(t *testing.T) {
	t.Parallel()
	site := newSite()
	tmpl := site.Template(fstest.MapFS{"x.html": {Data: []byte(`{{define "main"}}{{end}}`)}, "x.css": {Data: []byte("p{}")}}, "x", nil)
	body := get(func(w http.ResponseWriter, r *http.Request) { tmpl.Render(w, r, page.Page{}) }, "/-/search?q=a").Body.String()
	for _, want := range []string{"/go/-/static/x.css?v=", "/go/?sign-in=%2F-%2Fsearch%3Fq%3Da"} {
		if !strings.Contains(body, want) {
			t.Errorf("no link to %s in %s", want, body)
		}
	}
	for _, m := range regexp.MustCompile(`(?:href|src|action)="([^"#]+)"`).FindAllStringSubmatch(body, -1) {
		path, ok := strings.CutPrefix(html.UnescapeString(m[1]), "/go")
		if !ok {
			t.Errorf("link %s lacks the prefix", m[1])
		}
		if !strings.HasPrefix(path, page.AssetPrefix) {
			continue
		}
		w := get(site.ServeAsset, path)
		if w.Code != http.StatusOK || !strings.Contains(w.Header().Get("Cache-Control"), "immutable") || w.Header().Get("Content-Security-Policy") == "" {
			t.Errorf("%s: got %d %v", path, w.Code, w.Header())
		}
		if got := get(site.ServeAsset, path, "If-None-Match", w.Header().Get("ETag")).Code; got != http.StatusNotModified {
			t.Errorf("%s with its ETag: got %d", path, got)
		}
		if got := get(site.ServeAsset, path+"0").Header().Get("Cache-Control"); got != "no-cache" {
			t.Errorf("%s of another release: got Cache-Control %q", path, got)
		}
	}
	if got := get(site.ServeAsset, page.AssetPrefix+"layout.html").Code; got != http.StatusNotFound {
		t.Errorf("a template: got %d, want 404", got)
	}
}

func TestResponsesAreCompressedExceptAcrossSites(t *testing.T) {
	t.Parallel()
	site := newSite()
	for _, h := range []http.HandlerFunc{site.ServeNotFound, site.ServeIcon} {
		want := get(h, "/").Body.String()
		r, err := gzip.NewReader(get(h, "/", "Accept-Encoding", "br, gzip;q=0.5").Body)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); err != nil || string(got) != want {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
		for _, header := range [][]string{{"Accept-Encoding", "gzip; q=0"}, {"Accept-Encoding", "gzip", "Sec-Fetch-Site", "cross-site"}} {
			if w := get(h, "/", header...); w.Body.String() != want || w.Header().Get("Vary") != "Accept-Encoding" {
				t.Errorf("%q: got headers %v", header, w.Header())
			}
		}
	}
}

func TestTemplateErrorSendsNoPartialPage(t *testing.T) {
	t.Parallel()
	tmpl := newSite().Template(fstest.MapFS{"x.html": {Data: []byte(`{{define "main"}}{{.Missing}}{{end}}`)}}, "x", nil)
	w := get(func(w http.ResponseWriter, r *http.Request) { tmpl.Render(w, r, page.Page{}) }, "/")
	if w.Code != http.StatusInternalServerError || strings.Contains(w.Body.String(), "<html") {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}

func TestTimesAreAsPreciseAsTheirSource(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 10, 6, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		before   time.Duration
		ago, day string
	}{
		{time.Second, "just now", "today"},
		{6 * time.Hour, "6 hours ago", "today"},
		{7 * time.Hour, "7 hours ago", "yesterday"},
		{72 * time.Hour, "3 days ago", "3 days ago"},
		{40 * 24 * time.Hour, "Jan 29, 2026", "Jan 29, 2026"},
	} {
		at := now.Add(-tt.before)
		if ago, day := string(page.Ago(at, now)), string(page.Day(at, now)); !strings.Contains(ago, ">"+tt.ago+"<") || !strings.Contains(day, ">"+tt.day+"<") {
			t.Errorf("%+v: got %s and %s", tt, ago, day)
		}
	}
}
