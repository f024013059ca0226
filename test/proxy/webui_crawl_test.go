package proxy

import (
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// uiPrefix is the path of --public-url in the web UI tests.
const uiPrefix = "/go"

// uiClient requests pages from a gateway with a token, or anonymously.
type uiClient struct {
	gateway *harness.Process
	token   string
}

// get requests a path below uiPrefix. It does not follow redirects.
func (c uiClient) get(t *testing.T, path string) systest.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.gateway.URL()+uiPrefix+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c.token != "" {
		req.SetBasicAuth("token", c.token)
	}
	client := *c.gateway.Client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return systest.Response{Status: resp.StatusCode, Header: resp.Header, Body: string(body)}
}

// page is like get, but also checks the security headers (except for redirects) and the caching
// headers and markup (except for static files). It returns the response's links to the gateway,
// without uiPrefix.
func (c uiClient) page(t *testing.T, path string) (resp systest.Response, links []string) {
	t.Helper()
	resp = c.get(t, path)
	h := resp.Header
	var refs []string
	if resp.Status == http.StatusSeeOther || resp.Status == http.StatusFound {
		refs = append(refs, h.Get("Location"))
	} else if policy := h.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") ||
		h.Get("X-Content-Type-Options") != "nosniff" {
		t.Errorf("%s: want a strict Content-Security-Policy and nosniff, got %v", path, h)
	}
	if !strings.HasPrefix(path, "/-/static/") {
		if h.Get("Cache-Control") != "no-store" || refs == nil && !strings.HasPrefix(h.Get("Content-Type"), "text/html") {
			t.Errorf("%s: want HTML that is not stored, got %v", path, h)
		}
		refs = append(refs, referencesOf(t, path, resp.Body)...)
	}
	base, err := url.Parse("http://localhost" + uiPrefix + path)
	if err != nil {
		t.Fatal(err)
	}
	for _, ref := range refs {
		u, err := base.Parse(ref)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" {
			t.Errorf("%s: invalid link %q", path, ref)
			continue
		}
		if u.Host != base.Host {
			continue
		}
		if link, ok := strings.CutPrefix(u.RequestURI(), uiPrefix+"/"); ok {
			links = append(links, "/"+link)
		} else {
			t.Errorf("%s: the link %q leaves %s", path, ref, uiPrefix)
		}
	}
	return resp, links
}

// referencesOf returns the URLs in a page. It fails the test if the page has inline scripts or
// styles, embeds other content, or loads anything from outside /-/static/.
func referencesOf(t *testing.T, path, body string) (refs []string) {
	t.Helper()
	doc, err := html.Parse(strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for n := range doc.Descendants() {
		if n.Type != html.ElementNode {
			continue
		}
		if n.Data == "script" && n.FirstChild != nil || slices.Contains([]string{"style", "iframe", "object", "embed", "base"}, n.Data) {
			t.Errorf("%s: found a %s element", path, n.Data)
		}
		for _, a := range n.Attr {
			loads := a.Key == "src" || a.Key == "href" && n.Data != "a" && n.Data != "use"
			if a.Key == "style" || strings.HasPrefix(a.Key, "on") || loads && !strings.HasPrefix(a.Val, uiPrefix+"/-/static/") {
				t.Errorf("%s: found <%s %s=%q>", path, n.Data, a.Key, a.Val)
			}
			if a.Key == "src" || a.Key == "href" || a.Key == "action" {
				refs = append(refs, a.Val)
			}
		}
	}
	return refs
}

// crawl returns every response that is reachable from the home page, by path. An error status fails
// the test, unless it is a 410 or the sign-in link's 401.
func (c uiClient) crawl(t *testing.T) map[string]systest.Response {
	t.Helper()
	const maxPages = 500
	pages, linkedFrom := map[string]systest.Response{}, map[string]string{"/": ""}
	for queue := []string{"/"}; len(queue) > 0; queue = queue[1:] {
		path := queue[0]
		resp, links := c.page(t, path)
		if pages[path] = resp; len(pages) > maxPages {
			t.Fatalf("found more than %d pages, the last at %s", maxPages, path)
		}
		if resp.Status == http.StatusUnauthorized && strings.HasPrefix(path, "/?sign-in=") {
			continue
		}
		if resp.Status >= http.StatusBadRequest && resp.Status != http.StatusGone { // the list of rule decisions can link to a purged version, which returns 410
			t.Errorf("%s links to %s, which returns %d", linkedFrom[path], path, resp.Status)
		}
		for _, link := range links {
			if _, seen := linkedFrom[link]; !seen && link != "/-/sign-out" { // that form is posted
				linkedFrom[link], queue = path, append(queue, link)
			}
		}
	}
	return pages
}

var timeElement = regexp.MustCompile(`<time\b.*?</time>`)

// withoutTimes returns the lines of a page with its timestamps removed.
func withoutTimes(body string) []string {
	return strings.Split(timeElement.ReplaceAllString(body, ""), "\n")
}

// wantSameLines reports the first difference between two pages.
func wantSameLines(t *testing.T, what string, got, want []string) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("%s: line %d is\n%s\nwant\n%s", what, i+1, got[i], want[i])
			return
		}
	}
	if len(got) != len(want) {
		t.Errorf("%s: got %d lines, want %d", what, len(got), len(want))
	}
}
