package upstream_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// mods are the default modules of the fake upstream.
var mods = []upstreamtest.Module{
	{Path: "example.com/a", Version: "v1.0.0", Pad: 20_000},
	{Path: "example.com/a", Version: "v1.1.0"},
	{Path: "example.com/Big", Version: "v1.0.0-RC1"},
}

const (
	list = "example.com/a/@v/list"
	mod  = "example.com/a/@v/v1.0.0.mod"
	zip  = "example.com/a/@v/v1.0.0.zip"
)

// testTimeouts are long enough not to expire on a busy machine. The Retry timeout leaves time for
// all attempts.
var testTimeouts = upstream.Timeouts{Connect: 30 * time.Second, TLS: 30 * time.Second, Header: 30 * time.Second, Stall: 30 * time.Second, Retry: 5 * time.Second}

func client(t *testing.T, cfg upstream.Config) *upstream.Client {
	t.Helper()
	if cfg.Timeouts == (upstream.Timeouts{}) {
		cfg.Timeouts = testTimeouts
	}
	if cfg.Dial == nil {
		cfg.Dial = upstreamtest.Dial
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	c, err := upstream.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// read fetches the named target and returns its content.
func read(t *testing.T, c *upstream.Client, name string) (string, error) {
	t.Helper()
	return readCtx(t.Context(), t, c, name)
}

func readCtx(ctx context.Context, t testing.TB, c *upstream.Client, name string) (string, error) {
	t.Helper()
	tt := target.MustParse(name)
	var resp *upstream.Response
	var err error
	if tt.Kind.Sumdb() {
		resp, err = c.FetchSumdb(ctx, tt, nil, cacheapi.Options{})
	} else {
		resp, err = c.Fetch(ctx, tt, upstream.Validators{}, cacheapi.Options{})
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.Size >= 0 && resp.Size != int64(len(data)) {
		t.Errorf("%s: read %d bytes, but Size is %d", name, len(data), resp.Size)
	}
	return string(data), err
}

// checkError checks that err is a *cacheapi.Error with the given reason and a message that contains
// text. The message must also be one short line without secrets, and err must not match io.EOF.
func checkError(t *testing.T, err error, reason cacheapi.Reason, text string) *cacheapi.Error {
	t.Helper()
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok {
		t.Fatalf("got %v, want a *cache.Error with reason %v", err, reason)
	}
	if e.Reason != reason || !strings.Contains(e.Text, text) {
		t.Errorf("got %v %q, want %v and %q", e.Reason, e.Text, reason, text)
	}
	if len(e.Text) > 500 || strings.ContainsAny(e.Text, "\n\r\t\x1b") || strings.Contains(e.Error(), "secret") {
		t.Errorf("text not fit for a terminal: %q", e.Error())
	}
	if errors.Is(err, io.EOF) {
		t.Errorf("%v matches io.EOF", err)
	}
	return e
}

func TestFetchReturnsEveryKindOfModuleFile(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Query("example.com/a", "main", "v1.1.0")
	c := client(t, upstream.Config{List: s.URL})
	for name, want := range map[string][]byte{
		list:                                   s.List("example.com/a"),
		"example.com/a/@latest":                s.Info("example.com/a", "v1.1.0"),
		"example.com/a/@v/main.info":           s.Info("example.com/a", "v1.1.0"),
		"example.com/a/@v/v1.0.0.info":         s.Info("example.com/a", "v1.0.0"),
		mod:                                    s.Mod("example.com/a", "v1.0.0"),
		zip:                                    s.Zip("example.com/a", "v1.0.0"),
		"example.com/!big/@v/v1.0.0-!r!c1.zip": s.Zip("example.com/Big", "v1.0.0-RC1"),
	} {
		if got, err := read(t, c, name); err != nil || got != string(want) {
			t.Errorf("%s: %d bytes, %v, want %d bytes", name, len(got), err, len(want))
		}
	}
}

func TestRequestsHaveEscapedPathsAndExpectedHeaders(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	front, seen := record(t, s)
	c := client(t, upstream.Config{List: front + "/base/", Version: "1.2", Contact: "https://ringmod.test/", Via: "1.1 ringmod-7"})
	for _, name := range []string{"example.com/!big/@v/v1.0.0-!r!c1.mod", zip} {
		if _, err := read(t, c, name); err != nil {
			t.Fatal(err)
		}
	}
	r := <-seen
	if got, want := r.URL.EscapedPath(), "/base/example.com/%21big/@v/v1.0.0-%21r%21c1.mod"; got != want {
		t.Errorf("path %q, want %q", got, want)
	}
	for key, want := range map[string]string{"Via": "1.1 ringmod-7", "User-Agent": "ringmod/1.2 (+https://ringmod.test/)", "Accept-Encoding": "gzip"} {
		if got := r.Header.Get(key); got != want {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
	if got := (<-seen).Header.Get("Accept-Encoding"); got != "identity" {
		t.Errorf("zip with Accept-Encoding %q", got)
	}
}

// record starts a server that passes requests to s, removing any /base prefix from the path. It
// sends a copy of each original request on the returned channel.
func record(t *testing.T, s http.Handler) (base string, seen <-chan *http.Request) {
	t.Helper()
	requests := make(chan *http.Request, 100)
	base = serve(t, func(w http.ResponseWriter, r *http.Request) {
		requests <- r.Clone(context.WithoutCancel(r.Context()))
		if rest, ok := strings.CutPrefix(r.URL.Path, "/base"); ok {
			r.URL.Path = rest
		}
		s.ServeHTTP(w, r)
	})
	return base, requests
}

func TestEachUpstreamFaultCausesTheExpectedErrorAndNumberOfRequests(t *testing.T) {
	t.Parallel()
	const long = 400
	tests := []struct {
		name     string
		target   string
		fault    upstreamtest.Fault
		reason   cacheapi.Reason
		text     string
		requests int
	}{
		{"404", mod, upstreamtest.Fault{Status: 404, Body: "not found: x: unknown revision\nmore"}, cacheapi.NotFound, "not found: x: unknown revision", 1},
		{"404 of git", mod, upstreamtest.Fault{Status: 404, Body: "not found: x: git ls-remote: exit status 128:\n\tfatal: could not read Username for 'https://x': terminal prompts disabled\nConfirm the import path"}, cacheapi.NotFound, "exit status 128: fatal: could not read Username for 'https://x': terminal prompts disabled; if the module is private, ask the proxy operator to add it to --private", 1},
		{"404 html", mod, upstreamtest.Fault{Status: 404, Body: "<html>", ContentType: "text/html"}, cacheapi.NotFound, "404 Not Found", 1},
		{"404 latin", mod, upstreamtest.Fault{Status: 404, Body: "caf\xe9", ContentType: "text/plain; charset=iso-8859-1"}, cacheapi.NotFound, "404 Not Found", 1},
		{"404 long", mod, upstreamtest.Fault{Status: 404, Body: strings.Repeat("é", long)}, cacheapi.NotFound, "éé…", 1},
		{"404 control", mod, upstreamtest.Fault{Status: 404, Body: "\n \x1b[31mred\x07\xff\tx\x00\n"}, cacheapi.NotFound, "[31mred x", 1},
		{"404 endless", mod, upstreamtest.Fault{Status: 404, Body: "gone\n", Endless: true}, cacheapi.NotFound, "gone", 1},
		{"410", zip, upstreamtest.Fault{Status: 410, Body: "removed"}, cacheapi.Gone, "removed", 1},
		{"401", mod, upstreamtest.Fault{Status: 401}, cacheapi.Denied, "401 Unauthorized", 1},
		{"403", zip, upstreamtest.Fault{Status: 403, Body: "policy 7"}, cacheapi.Denied, "403 Forbidden: policy 7", 1},
		{"400", mod, upstreamtest.Fault{Status: 400}, cacheapi.Denied, "400 Bad Request", 1},
		{"408", mod, upstreamtest.Fault{Status: 408}, cacheapi.Broken, "408 Request Timeout", 4},
		{"422", mod, upstreamtest.Fault{Status: 422, Body: "bad version"}, cacheapi.Denied, "422 Unprocessable Entity: bad version", 1},
		{"451", zip, upstreamtest.Fault{Status: 451}, cacheapi.Denied, "451 Unavailable For Legal Reasons", 1},
		{"204", mod, upstreamtest.Fault{Status: 204}, cacheapi.Broken, "204 No Content", 1},
		{"unsolicited 206", mod, upstreamtest.Fault{Status: 206}, cacheapi.Broken, "206 Partial Content", 1},
		{"unsolicited 304", mod, upstreamtest.Fault{Status: 304}, cacheapi.Broken, "304 Not Modified", 1},
		{"429 later", mod, upstreamtest.Fault{Status: 429, Header: http.Header{"Retry-After": {"600"}}}, cacheapi.Busy, "429 Too Many Requests", 1},
		{"500", mod, upstreamtest.Fault{Status: 500, Body: "oops"}, cacheapi.Broken, "500 Internal Server Error: oops", 1},
		{"502", mod, upstreamtest.Fault{Status: 502}, cacheapi.Broken, "502 Bad Gateway", 4},
		{"503", list, upstreamtest.Fault{Status: 503}, cacheapi.Broken, "503 Service Unavailable", 4},
		{"503 later", list, upstreamtest.Fault{Status: 503, Header: http.Header{"Retry-After": {"600"}}}, cacheapi.Busy, "503 Service Unavailable", 1},
		{"504", zip, upstreamtest.Fault{Status: 504}, cacheapi.Broken, "504 Gateway Timeout", 4},
		{"Cloudflare's 522", mod, upstreamtest.Fault{Status: 522}, cacheapi.Broken, "522", 4},
		{"unknown status", mod, upstreamtest.Fault{Status: 599}, cacheapi.Broken, "599", 1},
		{"html", list, upstreamtest.Fault{Body: "<html>", ContentType: "text/html; charset=utf-8"}, cacheapi.Broken, "unexpected HTML response", 1},
		{"login page", list, upstreamtest.Fault{Body: "<title>Sign in</title>", ContentType: "text/html"}, cacheapi.Broken, "unexpected HTML response: Sign in", 1},
		{"zip with wrong Content-Encoding", zip, upstreamtest.Fault{Header: http.Header{"Content-Encoding": {"gzip"}}}, cacheapi.Broken, "does not match its Content-Encoding", 1},
		{"mod with wrong Content-Encoding", mod, upstreamtest.Fault{Header: http.Header{"Content-Encoding": {"gzip"}}}, cacheapi.Broken, "does not match its Content-Encoding", 1},
		{"encoded", zip, upstreamtest.Fault{Header: http.Header{"Content-Encoding": {"br"}}}, cacheapi.Broken, `content encoding "br"`, 1},
		{"drop", mod, upstreamtest.Fault{Drop: true}, cacheapi.Broken, "connection reset", 4},
		{"no response", mod, upstreamtest.Fault{DelayHeader: time.Hour}, cacheapi.Slow, "no response within 300ms", 1},
		{"stalled error body", mod, upstreamtest.Fault{Status: 404, Body: "half of it", StallAfter: 4}, cacheapi.NotFound, "half", 1},
		{"large list", list, upstreamtest.Fault{Body: strings.Repeat("x", 16<<20+1)}, cacheapi.Broken, "16 MiB limit for list", 1},
		{"large mod, no length", mod, upstreamtest.Fault{Chunked: true, Body: strings.Repeat("x", 16<<20+1)}, cacheapi.Broken, "16 MiB limit", 1},
		{"large info", "example.com/a/@v/v1.0.0.info", upstreamtest.Fault{Body: strings.Repeat("x", 1<<20+1)}, cacheapi.Broken, "1 MiB limit", 1},
		{"endless latest", "example.com/a/@latest", upstreamtest.Fault{Endless: true}, cacheapi.Broken, "1 MiB limit", 1},
		{"zip announced too large", zip, upstreamtest.Fault{Header: http.Header{"Content-Length": {"524288001"}}}, cacheapi.Broken, "500 MiB limit", 1},
		{"stalled body", zip, upstreamtest.Fault{StallAfter: 100}, cacheapi.Slow, "no data received for 300ms after", 0},
		{"body cut each time", zip, upstreamtest.Fault{CutAfter: 100, NoRange: true}, cacheapi.Broken, "connection lost after 100 of ", 0},
		{"wrong length", zip, upstreamtest.Fault{WrongLength: true}, cacheapi.Broken, "", 0},
		{"chunks cut each time", list, upstreamtest.Fault{CutAfter: 3, Chunked: true, NoRange: true}, cacheapi.Broken, "connection lost after 3 bytes", 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			withUpstream(t, "", test.fault, func(t *testing.T, s *upstreamtest.Server, dial dialFunc) {
				t.Helper()
				timeouts := testTimeouts
				if test.fault.DelayHeader > 0 {
					timeouts.Header = 300 * time.Millisecond
				}
				if test.fault.StallAfter > 0 {
					timeouts.Stall = 300 * time.Millisecond
				}
				if test.requests == 0 { // 0 means that the number of requests depends on the retry budget
					timeouts.Retry = 400 * time.Millisecond
				}
				c := client(t, upstream.Config{List: s.URL, Dial: dial, Timeouts: timeouts})
				_, err := read(t, c, test.target)
				e := checkError(t, err, test.reason, test.text)
				if u, _ := url.Parse(s.URL); e.Source != u.Host {
					t.Errorf("source %q, want %q", e.Source, u.Host)
				}
				if got := len(s.Requests()); test.requests != 0 && got != test.requests || got > 12 {
					t.Errorf("%d requests, want %d", got, test.requests)
				}
			})
		})
	}
}

func TestTransportFailuresHaveDescriptiveErrors(t *testing.T) {
	t.Parallel()
	texts := map[string]string{
		"refused":                 "connection refused",
		"no such host":            "no such host",
		"unknown CA":              `untrusted CA "Acme Co": set SSL_CERT_FILE`,
		"plain http behind https": "does not use HTTPS",
		"closes at once":          "connection closed without a response",
		"speaks something else":   "malformed HTTP",
	}
	for _, b := range upstreamtest.Broken(t) {
		// The empty pool bypasses the verifier of macOS, which has errors of its own.
		c := client(t, upstream.Config{List: b.URL, Dial: b.Dial, TLS: &tls.Config{RootCAs: x509.NewCertPool()}})
		_, err := read(t, c, mod)
		want, ok := texts[b.Name]
		if !ok {
			t.Errorf("no row for %q", b.Name)
		}
		checkError(t, err, cacheapi.Broken, want)
	}
}
