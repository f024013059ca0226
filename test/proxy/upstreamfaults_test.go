package proxy

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// faultCase is an upstream fault and the response that the client should get.
type faultCase struct {
	name   string
	fault  upstreamtest.Fault
	target string // defaults to faultZip
	status int    // if 0, the response must be aborted
	text   string
	header map[string]string
	cached bool // the node and HTTP caches may cache the response, as for "not found"
}

const (
	faultModule = "example.com/m"
	faultZip    = faultModule + "/@v/v1.0.0.zip"
	faultMod    = faultModule + "/@v/v1.0.0.mod"
	faultInfo   = faultModule + "/@v/v1.0.0.info"
	faultList   = faultModule + "/@v/list"
)

func TestNodeReturnsAnErrorAndStoresNothingWhenUpstreamFails(t *testing.T) {
	t.Parallel()
	const html = "<!doctype html><title>sign in</title>"
	garbage := func([]byte) []byte { return []byte("this is no zip") }
	tests := []faultCase{
		{name: "403", fault: upstreamtest.Fault{Status: 403, Body: "blocked by policy"}, status: 403, text: "blocked by policy"},
		{name: "404", fault: upstreamtest.Fault{Status: 404, Body: "not found: no such version"}, status: 404, text: "not found: example.com/m@v1.0.0", cached: true},
		{name: "410", fault: upstreamtest.Fault{Status: 410, Body: "gone"}, status: 410, text: "gone", cached: true},
		{name: "429", fault: upstreamtest.Fault{Status: 429, Header: http.Header{"Retry-After": {"600"}}}, status: 503, text: "429", header: map[string]string{"Retry-After": "600"}},
		{name: "500", fault: upstreamtest.Fault{Status: 500, Body: "oops"}, status: 502, text: "500"},
		{name: "503", fault: upstreamtest.Fault{Status: 503}, status: 502, text: "503"},
		{name: "504", fault: upstreamtest.Fault{Status: 504}, status: 502, text: "504"},
		{name: "HTML with 200 for a list", target: faultList, fault: upstreamtest.Fault{Body: html, ContentType: "text/html"}, status: 502, text: "HTML"},
		{name: "HTML with 200 for a .mod", target: faultMod, fault: upstreamtest.Fault{Body: html, ContentType: "text/plain"}, status: 502, text: faultModule},
		{name: "HTML with 200 for an .info", target: faultInfo, fault: upstreamtest.Fault{Body: html, ContentType: "application/json"}, status: 502, text: faultModule},
		{name: "HTML with 200 for a zip", fault: upstreamtest.Fault{Body: html, ContentType: "text/html"}, status: 502, text: faultModule},
		{name: "wrong length", fault: upstreamtest.Fault{WrongLength: true, NoRange: true}},
		{name: "truncated body", fault: upstreamtest.Fault{CutAfter: 200_000, NoRange: true}},
		{name: "truncated .mod", target: faultMod, fault: upstreamtest.Fault{CutAfter: 3, NoRange: true}, status: 502, text: faultModule},
		{name: "endless .mod", target: faultMod, fault: upstreamtest.Fault{Endless: true}, status: 502, text: "MiB limit"},
		{name: "endless list", target: faultList, fault: upstreamtest.Fault{Endless: true}, status: 502, text: "MiB limit"},
		{name: "stalled body", fault: upstreamtest.Fault{StallAfter: 200_000, NoRange: true}},
		{name: "stalled .mod", target: faultMod, fault: upstreamtest.Fault{StallAfter: 3, NoRange: true}, status: 504, text: faultModule},
		{name: "no response", fault: upstreamtest.Fault{DelayHeader: time.Minute}, status: 504, text: faultModule},
		{name: "bad zip", fault: upstreamtest.Fault{Corrupt: garbage}, status: 502, text: "zip"},
		{name: "dropped connection", fault: upstreamtest.Fault{Drop: true}, status: 502, text: "connection"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, upstreamtest.Module{Path: faultModule, Version: "v1.0.0", Pad: 1 << 20})
			fake.Fault("", test.fault)
			stack := harness.NewStack(t, t.TempDir(), upstream.Config{List: fake.URL, Timeouts: systest.ShortTimeouts})
			test.check(t, stack)
			fake.Heal()
			test.checkRecovered(t, stack)
		})
	}
}

// The cases cover connection, DNS and TLS errors.
func TestGatewayReturns502WhenUpstreamIsUnreachable(t *testing.T) {
	t.Parallel()
	for _, broken := range upstreamtest.Broken(t) {
		t.Run(broken.Name, func(t *testing.T) {
			t.Parallel()
			stack := harness.NewStack(t, t.TempDir(), upstream.Config{List: broken.URL, Dial: broken.Dial, Timeouts: systest.ShortTimeouts})
			faultCase{status: 502, text: broken.Text}.check(t, stack)
		})
	}
}

func (b faultCase) path() string {
	if b.target == "" {
		return faultZip
	}
	return b.target
}

// check requests the target, checks the status, headers and body of the response, and checks that
// nothing was stored.
func (b faultCase) check(t *testing.T, stack *harness.Stack) {
	t.Helper()
	got, err := systest.Fetch(t, stack.URL+"/"+b.path())
	if b.status == 0 {
		if err == nil {
			t.Errorf("got status %d and a complete body of %d bytes, want an aborted response", got.Status, len(got.Body))
		}
	} else {
		if err != nil || got.Status != b.status || !strings.Contains(got.Body, b.text) {
			t.Fatalf("got %d %q, %v, want status %d and a text with %q", got.Status, got.Body, err, b.status, b.text)
		}
		if got, want := got.Header.Get("Content-Type"), "text/plain; charset=utf-8"; got != want {
			t.Errorf("Content-Type %q, want %q", got, want)
		}
		if cacheable := strings.Contains(got.Header.Get("Cache-Control"), "max-age"); cacheable != b.cached {
			t.Errorf("Cache-Control %q: cacheable %v, want %v", got.Header.Get("Cache-Control"), cacheable, b.cached)
		}
		if strings.Count(strings.TrimRight(got.Body, "\n"), "\n") > 7 || len(got.Body) > 648 {
			t.Errorf("the text is more than the go command shows: %q", got.Body)
		}
	}
	for name, want := range b.header {
		if got := got.Header.Get(name); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if files := systest.FilesBelow(t, stack.Objects); len(files) > 0 {
		t.Errorf("stored after a failure: %v", files)
	}
}

// checkRecovered repeats the request after upstream has recovered. It must succeed once the node's
// backoff ends, unless a "not found" was cached or a Retry-After still applies.
func (b faultCase) checkRecovered(t *testing.T, stack *harness.Stack) {
	t.Helper()
	want := http.StatusOK
	if b.cached || b.header["Retry-After"] != "" {
		want = b.status
	}
	got, err := systest.Fetch(t, stack.URL+"/"+b.path())
	for err == nil && got.Status != want && strings.Contains(got.Body, "not retried yet") {
		<-time.After(100 * time.Millisecond)
		got, err = systest.Fetch(t, stack.URL+"/"+b.path())
	}
	if err != nil || got.Status != want {
		t.Errorf("after upstream recovered: %v, %v (%.200q), want status %d", got.Status, err, got.Body, want)
	}
}
