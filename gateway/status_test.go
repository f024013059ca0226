package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// errorCase is a Cache error and the response that it must produce.
type errorCase struct {
	name    string
	err     error
	status  int
	caching string
	retry   string
	detail  string
	text    string
}

var errorCases = []errorCase{
	{
		"not found", &cacheapi.Error{Reason: cacheapi.NotFound, Source: "proxy.example.com", Text: "no such version"},
		404, "public, max-age=60", "", "not_found", "not found: golang.org/x/mod@v0.20.0: proxy.example.com: no such version\n",
	},
	{
		"wrapped", fmt.Errorf("asking: %w", &cacheapi.Error{Reason: cacheapi.NotFound, Text: "no such version"}),
		404, "public, max-age=60", "", "not_found", "not found: golang.org/x/mod@v0.20.0: no such version\n",
	},
	{
		"gone", &cacheapi.Error{Reason: cacheapi.Gone, Source: "proxy.example.com", Text: "removed"},
		410, "public, max-age=60", "", "gone", "not found: golang.org/x/mod@v0.20.0: proxy.example.com: removed\n",
	},
	{
		"not cached", &cacheapi.Error{Reason: cacheapi.NotCached, Text: "not cached, and fetching is off"},
		404, "no-store", "", "not_cached", "not found: golang.org/x/mod@v0.20.0: not cached, and fetching is off\n",
	},
	{
		"malformed", &cacheapi.Error{Reason: cacheapi.Malformed, Text: "no such name"},
		404, "public, max-age=86400", "", "malformed", "not found: golang.org/x/mod@v0.20.0: no such name\n",
	},
	{
		"denied", &cacheapi.Error{Reason: cacheapi.Denied, Source: "policy", Text: "licence"},
		403, "no-store", "", "denied", "golang.org/x/mod@v0.20.0: denied: policy: licence\n",
	},
	{
		"busy", &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: 1500 * time.Millisecond},
		503, "no-store", "2", "busy", "golang.org/x/mod@v0.20.0: busy; try again in 2 s\n",
	},
	{
		"broken", &cacheapi.Error{Reason: cacheapi.Broken, Source: "proxy.example.com", Text: "connection refused"},
		502, "no-store", "1", "upstream_broken", "golang.org/x/mod@v0.20.0: proxy.example.com failed (upstream error); try again later: connection refused\n",
	},
	{
		"broken by no source", &cacheapi.Error{Reason: cacheapi.Broken, Text: "no database knows it; list it with --private"},
		502, "no-store", "1", "upstream_broken", "golang.org/x/mod@v0.20.0: no database knows it; list it with --private\n",
	},
	{
		"slow", &cacheapi.Error{Reason: cacheapi.Slow, Source: "proxy.example.com", Text: "silent for 30 s", RetryAfter: time.Minute},
		504, "no-store", "60", "upstream_slow", "golang.org/x/mod@v0.20.0: proxy.example.com timed out; try again later: silent for 30 s\n",
	},
	{
		"mismatch", &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "sum.golang.org", Text: "h1 differs", RetryAfter: time.Minute},
		502, "no-store", "", "checksum_mismatch", "golang.org/x/mod@v0.20.0: checksum mismatch, download discarded; do not disable verification, report this to the operator of the source: sum.golang.org: h1 differs\n",
	},
	{
		"internal", &cacheapi.Error{Reason: cacheapi.Internal, Text: "secret detail"},
		500, "no-store", "", "internal", "golang.org/x/mod@v0.20.0: internal server error; see the proxy's log\n",
	},
	{
		"foreign", fs.ErrNotExist,
		500, "no-store", "", "internal", "golang.org/x/mod@v0.20.0: internal server error; see the proxy's log\n",
	},
}

// Each error is returned from Get and from the first read of the body. Both cases are tested with a
// go.mod, which the gateway reads into memory, and with a zip, which it streams.
func TestEachCacheErrorProducesTheExpectedHTTPResponse(t *testing.T) {
	t.Parallel()
	for _, test := range errorCases {
		for _, name := range []string{modName, zipName} {
			t.Run(test.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				c := newFakeCache(t)
				g := newGateway(t, gateway.Config{Cache: c})
				check := func(how, method string) {
					r := do(g, method, "/"+name)
					want := test.text
					if method == "HEAD" {
						want = ""
					}
					if got := body(t, r); r.StatusCode != test.status || got != want {
						t.Errorf("%s: got %d %q, want %d %q", how, r.StatusCode, got, test.status, want)
					}
					checkHeaders(t, r, "Cache-Control", test.caching, "Retry-After", test.retry, "Content-Type", "text/plain; charset=utf-8",
						"X-Content-Type-Options", "nosniff", "Cache-Status", "ringmod; fwd=miss; detail="+test.detail,
						"ETag", "", "Last-Modified", "", "Age", "", "Accept-Ranges", "", "Content-Length", fmt.Sprint(len(test.text)))
				}
				c.fail(name, test.err)
				check("Get fails", "GET")
				check("Get fails", "HEAD")
				for how, object := range map[string]*cacheapi.Object{
					"first Read fails":    {Size: 9, ModTime: modTime, Body: &fill{err: test.err}},
					"first WriteTo fails": {Size: -1, Body: &writerToFill{fill{err: test.err}}},
				} {
					c.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return object, nil })
					check(how, "GET")
				}
			})
		}
	}
}

func TestNotFoundForAPrivateModuleHasPrivateCacheControl(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.fail("corp.example.com/secret/@v/list", &cacheapi.Error{Reason: cacheapi.NotFound})
	c.fail("golang.org/x/mod/@v/list", &cacheapi.Error{Reason: cacheapi.NotFound})
	g := newGateway(t, gateway.Config{Cache: c, Private: "*.example.com"})
	checkHeaders(t, do(g, "GET", "/corp.example.com/secret/@v/list"), "Cache-Control", "private, max-age=60")
	checkHeaders(t, do(g, "GET", "/golang.org/x/mod/@v/list"), "Cache-Control", "public, max-age=60")
}

// The conditions below are the go command's rules for displaying an error body
// (cmd/go/internal/web/api.go).
func TestErrorTextIsOneShortPrintableLine(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"two\nlines", "\n\nblank first", "tab\tand \x1b[31mcolour\x1b[0m", "bad \xff\xfe utf8", "\u202eright to left\u200b",
		strings.Repeat("long ", 500), strings.Repeat("é", 1000), strings.Repeat("\n", 1000), strings.Repeat("<html>", 10) + "\r\n\x00", "",
	} {
		c := newFakeCache(t)
		c.fail(modName, &cacheapi.Error{Reason: cacheapi.Broken, Source: "proxy.example.com", Text: text})
		got := body(t, do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+modName))
		line, ended := strings.CutSuffix(got, "\n")
		if !ended || strings.TrimSpace(line) == "" || strings.Contains(line, "\n") || len(got) > 640 || !utf8.ValidString(got) {
			t.Errorf("%q became %q", text, got)
		}
		if i := strings.IndexFunc(line, func(r rune) bool { return !unicode.IsGraphic(r) }); i >= 0 {
			t.Errorf("%q became %q with a character that the go command refuses at %d", text, got, i)
		}
		if !strings.HasPrefix(line, "golang.org/x/mod@v0.20.0: ") {
			t.Errorf("%q became %q without the module", text, got)
		}
	}
}

// The paths are sent verbatim over a real connection. fakeCache fails the test if an invalid one
// reaches it.
func TestMalformedPathsAreRejectedWithoutACacheRequest(t *testing.T) {
	t.Parallel()
	tests := []struct {
		path   string
		status int
		text   string // expected substring of the body
	}{
		{"/golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"/golang.org/x/mod/@v/list?go-get=1&token=secret", 200, "v1.0.0"},
		{"/golang.org%2fx%2fmod/@v/list", 400, "malformed"},
		{"/golang.org%2Fx%2Fmod/@v/list", 400, "malformed"},
		{"/golang.org/x/mod%5c@v/list", 400, "malformed"},
		{"/golang.org/x/mod%5C@v/list", 400, "malformed"},
		{"/golang.org/x/mod/@v/list%00", 400, "malformed"},
		{"/golang.org/x/mod/@v/list%0a", 400, "malformed"},
		{"/golang.org/x/mod/@v/..%2f..%2f..%2fetc%2fpasswd", 400, "malformed"},
		{"/golang.org/x/mod/@v/%2e%2e/%2e%2e/list", 400, "malformed"},
		{"/golang.org/x/../mod/@v/list", 400, "malformed"},
		{"/golang.org/x/./mod/@v/list", 400, "malformed"},
		{"/../../etc/passwd", 400, "malformed"},
		{"/%2e%2e/%2e%2e/etc/passwd", 400, "malformed"},
		{"/%252e%252e/%252e%252e/etc/passwd", 400, "malformed"},
		{"//golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"/cached-only//golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"/golang.org//x/mod/@v/list", 400, "malformed"},
		{"/golang.org/x/mod/@v/list/", 200, "v1.0.0"},
		{"/golang.org/x/mod/", 400, "malformed"},
		{"/favicon.ico", 404, "not found"},
		{"/cached-only", 400, "malformed"},
		{"/cached-only/", 400, "malformed"},
		{"/cached-only/cached-only/golang.org/x/mod/@v/list", 404, "malformed"},
		{"/golang.org/X/mod/@v/list", 404, "not found: malformed target \"golang.org/X/mod/@v/list\": write golang.org/!x/mod/@v/list,"},
		{"/GoLang.org/x/mod/@v/list", 404, "write golang.org/x/mod/@v/list,"},
		{"/golang.org/!X/mod/@v/list", 404, "not found: malformed"},
		{"/golang.org/!!x/mod/@v/list", 404, "not found: malformed"},
		{"/golang.org/x/mod!/@v/list", 404, "not found: malformed"},
		{"/golang.org/x/m%C3%A9/@v/list", 404, "not found: malformed"},
		{"/golang.org/x/mod/@v/master.zip", 404, "not found: malformed"},
		{"/golang.org/x/mod/@v/v1.0.0+meta.mod", 404, "not found: malformed"},
		{"/golang.org/x/mod/@v/a%252fb.zip", 404, "not found: malformed"},
		{"/nodot/@v/list", 404, "not found: malformed"},
		{"/sumdb/sum.golang.org/other", 404, "malformed"},
		{"/sumdb/sum.golang.org/tile/8/0/1", 404, "malformed"},
		{"/sumdb/other.example.com/supported", 404, "--sumdb"},
		{"/sumdb/other.example.com/latest", 404, "--sumdb"},
		{"/sumdb/other.example.com/lookup/golang.org/x/mod@v1.0.0", 404, "--sumdb"},
		{"/sumdb/other.example.com/tile/8/0/001", 404, "--sumdb"},
		{"/sumdb/localhost/supported", 404, "--sumdb"},
		{"/sumdb/sum.golang.org/supported", 200, ""},
		{"/sumdb/localhost/a/b/supported", 200, ""},
		{"/cached-only/sumdb/sum.golang.org/supported", 200, ""},
	}
	c := newFakeCache(t)
	c.serve(listName, []byte("v1.0.0\n"), cacheapi.Object{})
	url := start(t, newGateway(t, gateway.Config{Cache: c, Sumdbs: []string{"sum.golang.org", "localhost/a/b"}}))
	for _, test := range tests {
		r := rawRequest(t, url, "GET "+test.path+" HTTP/1.1\r\nHost: x\r\n\r\n")
		got := body(t, r)
		if r.StatusCode != test.status || !strings.Contains(got, test.text) {
			t.Errorf("%s: got %d %q, want %d with %q", test.path, r.StatusCode, got, test.status, test.text)
		}
		if r.StatusCode == http.StatusOK {
			continue
		}
		checkHeaders(t, r, "Content-Type", "text/plain; charset=utf-8", "Location", "")
		if strings.Contains(got, "malformed") {
			checkHeaders(t, r, "Cache-Control", "public, max-age=86400")
		}
	}
}

func TestPercentEncodedSpellingsOfAPathShareOneCacheEntry(t *testing.T) {
	t.Parallel()
	const name = "github.com/!azure/sdk/@v/v1.0.0-!r!c1+incompatible.zip"
	c := newFakeCache(t)
	c.fail(name, &cacheapi.Error{Reason: cacheapi.NotFound})
	c.serve("github.com/!azure/sdk/@v/v1.0.0-!r!c1.info", []byte("{}"), cacheapi.Object{})
	url := start(t, newGateway(t, gateway.Config{Cache: c}))
	for _, path := range []string{
		"/github.com/!azure/sdk/@v/v1.0.0-!r!c1.info",
		"/github.com/%21azure/sdk/@v/v1.0.0-%21r%21c1.info",
		"/github.com/%21azure/sdk/%40v/v1.0.0-!r%21c1.info",
		"/cached-only/github.com/%21azure/sdk/@v/v1.0.0-%21r%21c1.info",
	} {
		r := rawRequest(t, url, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
		if got := body(t, r); r.StatusCode != http.StatusOK || got != "{}" {
			t.Errorf("%s: got %d %q, want 200 {}", path, r.StatusCode, got)
		}
	}
	if got := len(c.requests()); got != 1 {
		t.Errorf("got %d Gets for spellings of one object, want 1", got)
	}
}

func TestSumdbSupportedReturnsAnEmpty200(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Sumdbs: []string{"sum.golang.org"}})
	for _, method := range []string{"GET", "HEAD"} {
		r := do(g, method, "/sumdb/sum.golang.org/supported")
		if got := body(t, r); r.StatusCode != http.StatusOK || got != "" {
			t.Errorf("%s: got %d %q, want 200 and nothing", method, r.StatusCode, got)
		}
		checkHeaders(t, r, "Content-Length", "0", "Content-Type", "text/plain; charset=utf-8")
	}
}

func TestMethodsOtherThanGetAndHeadReturn405(t *testing.T) {
	t.Parallel()
	url := start(t, newGateway(t, gateway.Config{}))
	for _, method := range []string{"POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "CONNECT", "BREW"} {
		for _, path := range []string{"/golang.org/x/mod/@v/list", "/", "/healthz", "*"} {
			if method == "CONNECT" {
				path = "x:80"
			} else if path == "*" && method != "OPTIONS" {
				continue
			}
			r := rawRequest(t, url, method+" "+path+" HTTP/1.1\r\nHost: x:80\r\n\r\n")
			if r.StatusCode != http.StatusMethodNotAllowed {
				t.Errorf("%s %s: got %d, want 405", method, path, r.StatusCode)
			}
			checkHeaders(t, r, "Allow", "GET, HEAD", "Content-Type", "text/plain; charset=utf-8")
		}
	}
}

func TestLongURLReturns414(t *testing.T) {
	t.Parallel()
	url := start(t, newGateway(t, gateway.Config{}))
	for _, path := range []string{"/golang.org/" + strings.Repeat("a/", 5000) + "@v/list", "/golang.org/x/@v/list?" + strings.Repeat("q", 9000)} {
		r := rawRequest(t, url, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
		if got := body(t, r); r.StatusCode != http.StatusRequestURITooLong || !strings.Contains(got, "longer") {
			t.Errorf("got %d %q, want 414", r.StatusCode, got)
		}
	}
}

func TestRequestWithThisGatewayInItsViaHeaderIsRejectedAsALoop(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.serve(modName, []byte("module golang.org/x/mod\n"), cacheapi.Object{})
	g := newGateway(t, gateway.Config{Cache: c, Via: "1.1 ringmod-7f3a"})
	for via, want := range map[string]int{
		"":                                     200,
		"1.1 ringmod-other":                    200,
		"1.1 ringmod-7f3abc, 1.0 fred":         200,
		"1.1 ringmod-7f3a":                     502,
		"1.0 fred, 2.0 ringmod-7f3a (comment)": 502,
	} {
		r := do(g, "GET", "/"+modName, "Via", "1.0 first", "Via", via)
		if r.StatusCode != want {
			t.Errorf("Via %q: got %d, want %d", via, r.StatusCode, want)
		}
		if want == 502 {
			checkHeaders(t, r, "Cache-Control", "no-store")
			if got := body(t, r); !strings.Contains(got, "--upstream") {
				t.Errorf("got %q, want a text about the upstream list", got)
			}
		}
	}
}

func TestCachedOnlyPrefixOrDisableModuleFetchHeaderPreventsFills(t *testing.T) {
	t.Parallel()
	tests := []struct {
		path, header string
		want         cacheapi.Mode
	}{
		{"/" + listName, "", cacheapi.AllowFill},
		{"/" + listName, "false", cacheapi.AllowFill},
		{"/" + listName, "true", cacheapi.OnlyIfCached},
		{"/" + zipName, "TRUE", cacheapi.OnlyIfCached},
		{"/cached-only/" + zipName, "", cacheapi.OnlyIfCached},
		{"/cached-only/" + listName, "", cacheapi.OnlyIfCached},
	}
	for _, test := range tests {
		c := newFakeCache(t)
		for _, name := range []string{listName, zipName} {
			c.fail(name, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "not cached"})
		}
		r := do(newGateway(t, gateway.Config{Cache: c}), "GET", test.path, "Disable-Module-Fetch", test.header)
		checkHeaders(t, r, "Cache-Control", "no-store")
		if got := c.requests(); r.StatusCode != http.StatusNotFound || len(got) != 1 || got[0].Mode != test.want {
			t.Errorf("%s with %q: got %d after %v, want 404 after mode %d", test.path, test.header, r.StatusCode, got, test.want)
		}
	}
}

func TestRangeConditionalAndHeadRequestsNeedTheWholeObject(t *testing.T) {
	t.Parallel()
	for _, name := range []string{modName, zipName} {
		for _, test := range []struct {
			method string
			header []string
			want   bool
		}{
			{"GET", nil, false},
			{"HEAD", nil, true},
			{"GET", []string{"Range", "bytes=0-1"}, true},
			{"GET", []string{"If-None-Match", `"x"`}, true},
			{"GET", []string{"If-Modified-Since", lastModified}, true},
		} {
			c := newFakeCache(t)
			c.serve(name, []byte("0123456789"), cacheapi.Object{})
			do(newGateway(t, gateway.Config{Cache: c}), test.method, "/"+name, test.header...)
			if !slices.ContainsFunc(c.requests(), func(r cacheapi.Request) bool { return r.Whole == test.want }) {
				t.Errorf("%s %s %q: got %v, want Whole = %v", test.method, name, test.header, c.requests(), test.want)
			}
		}
	}
}

func TestNilObjectFromTheCacheReturns500(t *testing.T) {
	t.Parallel()
	for _, name := range []string{modName, zipName} {
		c := newFakeCache(t)
		c.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return nil, nil })
		if r := do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+name); r.StatusCode != http.StatusInternalServerError {
			t.Errorf("%s: got %d, want 500", name, r.StatusCode)
		}
	}
}

var errUnexpected = errors.New("an error of the test")

func TestNodeThatLacksAPrivatePatternIsNotCalledOverloaded(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.fail(modName, wire.FromStatus(wire.Status(&cacheapi.Error{Reason: cacheapi.Busy, Text: "the patterns differ", Err: privacy.ErrOtherNode}), "n2"))
	resp := do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+modName)
	checkHeaders(t, resp, "Retry-After", "1")
	if got := body(t, resp); strings.Contains(got, "overloaded") || !strings.Contains(got, "the patterns differ") {
		t.Errorf("got %q", got)
	}
}

func TestErrorOfANodeIsNotReportedAsAnUpstreamFailure(t *testing.T) {
	t.Parallel()
	for reason, status := range map[cacheapi.Reason]int{cacheapi.Busy: http.StatusServiceUnavailable, cacheapi.Broken: http.StatusBadGateway} {
		get := func(err error) string {
			c := newFakeCache(t)
			c.fail(modName, err)
			resp := do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+modName)
			if resp.StatusCode != status {
				t.Errorf("%v: got status %d, want %d", reason, resp.StatusCode, status)
			}
			return body(t, resp)
		}
		own := &cacheapi.Error{Reason: reason, Text: "a cause"}
		want := strings.Replace(get(own), own.Text, "n2: "+own.Text, 1)
		received := wire.FromStatus(wire.Status(own), "n2")
		if got := get(received); got != want {
			t.Errorf("%v: got %q, want %q", reason, got, want)
		}
		if got := get(wire.FromStatus(wire.Status(received), "n1")); got != want {
			t.Errorf("%v, relayed by another node: got %q, want %q", reason, got, want)
		}
	}
}
