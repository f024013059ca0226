package gateway_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// fakeCache returns configured responses. It fails the test if a requested target has no configured
// response or is rejected by target.Parse.
type fakeCache struct {
	t *testing.T

	mu       sync.Mutex
	handlers map[string]func(context.Context, cacheapi.Request) (*cacheapi.Object, error)
	calls    []cacheapi.Request
}

func newFakeCache(t *testing.T) *fakeCache {
	t.Helper()
	return &fakeCache{t: t, handlers: map[string]func(context.Context, cacheapi.Request) (*cacheapi.Object, error){}}
}

func (f *fakeCache) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	name := req.Target.String()
	if _, err := target.Parse(name); err != nil {
		f.t.Errorf("Get of a malformed target: %v", err)
	}
	f.mu.Lock()
	f.calls = append(f.calls, req)
	handler := f.handlers[name]
	f.mu.Unlock()
	if handler == nil {
		f.t.Errorf("unexpected Get of %q", name)
		return nil, &cacheapi.Error{Reason: cacheapi.Internal}
	}
	return handler(ctx, req)
}

func (f *fakeCache) on(name string, handler func(context.Context, cacheapi.Request) (*cacheapi.Object, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handlers[name] = handler
}

// serve makes f return obj for name, with a new reader of body on each call.
func (f *fakeCache) serve(name string, body []byte, obj cacheapi.Object) {
	f.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		o := storedObject(body, obj)
		return o, nil
	})
}

func (f *fakeCache) fail(name string, err error) {
	f.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return nil, err })
}

func TestUnverifiedObjectsAreServedButNotCached(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"example.com/m/@v/v1.0.0.info", "example.com/m/@v/v1.0.0.mod", "example.com/m/@v/v1.0.0.zip"} {
		f := newFakeCache(t)
		g := newGateway(t, gateway.Config{Cache: f})
		f.serve(name, []byte("wrong"), cacheapi.Object{Source: cacheapi.Upstream, Unverified: true})
		checkHeaders(t, do(g, http.MethodGet, "/"+name), "Cache-Control", "no-store", "Cache-Status", "ringmod; fwd=miss; detail=upstream")
		f.serve(name, []byte("right"), cacheapi.Object{Source: cacheapi.Disk})
		r := do(g, http.MethodGet, "/"+name)
		if got := body(t, r); got != "right" || strings.Contains(r.Header.Get("Cache-Control"), "no-store") {
			t.Errorf("%s: then %q, %q", name, got, r.Header)
		}
	}
}

// requests returns the requests received so far.
func (f *fakeCache) requests() []cacheapi.Request {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]cacheapi.Request(nil), f.calls...)
}

type seeker struct{ *bytes.Reader }

func (seeker) Close() error { return nil }

// storedObject returns obj as a complete, seekable object with the given body.
func storedObject(body []byte, obj cacheapi.Object) *cacheapi.Object {
	obj.Size, obj.SHA256 = int64(len(body)), sha256.Sum256(body)
	if obj.Source == 0 {
		obj.Source = cacheapi.Disk
	}
	obj.Body = seeker{bytes.NewReader(body)}
	return &obj
}

// fileObject is like storedObject, but its Body is an *os.File.
func fileObject(t *testing.T, body []byte, obj cacheapi.Object) *cacheapi.Object {
	t.Helper()
	name := filepath.Join(t.TempDir(), "object")
	if err := os.WriteFile(name, body, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	o := storedObject(body, obj)
	o.Body = f
	return o
}

// fill is a streaming Body that returns its parts and then err, or io.EOF if err is nil.
type fill struct {
	parts [][]byte
	err   error
}

func (f *fill) Close() error { return nil }

func (f *fill) Read(p []byte) (int, error) {
	if len(f.parts) == 0 {
		if f.err != nil {
			return 0, f.err
		}
		return 0, io.EOF
	}
	n := copy(p, f.parts[0])
	if f.parts[0] = f.parts[0][n:]; len(f.parts[0]) == 0 {
		f.parts = f.parts[1:]
	}
	return n, nil
}

// writerToFill is a fill that implements io.WriterTo.
type writerToFill struct{ fill }

func (f *writerToFill) WriteTo(w io.Writer) (n int64, err error) {
	for _, part := range f.parts {
		m, err := w.Write(part)
		n += int64(m)
		if err != nil {
			return n, err
		}
	}
	return n, f.err
}

func newGateway(t *testing.T, cfg gateway.Config) *gateway.Gateway {
	t.Helper()
	if cfg.Cache == nil {
		cfg.Cache = newFakeCache(t)
	}
	if cfg.IsLocal == nil {
		cfg.IsLocal = isAlwaysLocal
	}
	g, err := gateway.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	return g
}

// response holds the parts of an http.Response that tests inspect. Its Body need not be closed.
type response struct {
	StatusCode    int
	Header        http.Header
	ContentLength int64
	Body          io.Reader
}

func newResponse(r *http.Response) *response {
	return &response{r.StatusCode, r.Header, r.ContentLength, r.Body}
}

// do passes one request directly to h. It returns nil if the response was aborted.
func do(h http.Handler, method, url string, header ...string) (got *response) {
	r := httptest.NewRequest(method, url, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	defer func() {
		if p := recover(); p != nil {
			if err, ok := p.(error); !ok || !errors.Is(err, http.ErrAbortHandler) {
				panic(p)
			}
			got = nil
		}
	}()
	h.ServeHTTP(w, r)
	return newResponse(w.Result())
}

func body(t *testing.T, r *response) string {
	t.Helper()
	if r == nil {
		t.Fatal("the response was aborted")
	}
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func digest(text string) string { return fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(text))) }

// checkHeaders compares the headers of r with want, a list of name and value pairs. An empty value
// means that the header must be absent.
func checkHeaders(t *testing.T, r *response, want ...string) {
	t.Helper()
	for i := 0; i < len(want); i += 2 {
		if got := strings.Join(r.Header.Values(want[i]), " | "); got != want[i+1] {
			t.Errorf("%s: got %q, want %q", want[i], got, want[i+1])
		}
	}
}

var modTime = time.Date(2026, 3, 4, 5, 6, 7, 8, time.UTC)

const lastModified = "Wed, 04 Mar 2026 05:06:07 GMT"

const (
	modName  = "golang.org/x/mod/@v/v0.20.0.mod"
	zipName  = "golang.org/x/mod/@v/v0.20.0.zip"
	infoName = "golang.org/x/mod/@v/v0.20.0.info"
	listName = "golang.org/x/mod/@v/list"
)

// Each object is requested twice, to cover responses from both the Cache and memory.
func TestEachObjectKindHasTheExpectedHeaders(t *testing.T) {
	t.Parallel()
	const (
		immutable = "public, max-age=604800, immutable"
		minute    = "public, max-age=60, must-revalidate"
		plain     = "text/plain; charset=utf-8"
		sumdb     = "text/plain; charset=UTF-8"
	)
	tests := []struct {
		name, contentType, caching, modified, age string
	}{
		{modName, plain, immutable, lastModified, ""},
		{zipName, "application/zip", immutable, lastModified, ""},
		{infoName, "application/json", "public, max-age=604800", "", ""},
		{listName, plain, minute, "", "7"},
		{"golang.org/x/mod/@latest", "application/json", minute, "", "7"},
		{"golang.org/x/mod/@v/master.info", "application/json", minute, "", "7"},
		{"sumdb/sum.golang.org/latest", sumdb, "public, max-age=60", "", "7"},
		{"sumdb/sum.golang.org/lookup/golang.org/x/mod@v0.20.0", sumdb, "public, max-age=86400", "", ""},
		{"sumdb/sum.golang.org/tile/8/0/x001/234", "application/octet-stream", "public, max-age=86400", "", ""},
	}
	for _, test := range tests {
		for _, private := range []bool{false, true} {
			for _, memory := range []int64{0, -1} {
				t.Run(fmt.Sprintf("%s/private=%v/memory=%d", test.name, private, memory), func(t *testing.T) {
					t.Parallel()
					text := "content of " + test.name
					c := newFakeCache(t)
					c.serve(test.name, []byte(text), cacheapi.Object{ModTime: modTime, Private: private, Age: 7500 * time.Millisecond, TTL: time.Minute})
					g := newGateway(t, gateway.Config{Cache: c, Memory: memory, Sumdbs: []string{"sum.golang.org"}})
					caching := test.caching
					if private {
						caching = strings.Replace(caching, "public", "private", 1)
					}
					details := []string{"disk", "memory"}
					if memory < 0 {
						details[1] = "disk"
					}
					for _, detail := range details {
						r := do(g, "GET", "/"+test.name)
						if got := body(t, r); r.StatusCode != http.StatusOK || got != text {
							t.Errorf("got %d %q, want 200 %q", r.StatusCode, got, text)
						}
						checkHeaders(t, r,
							"Content-Type", test.contentType, "Cache-Control", caching, "Last-Modified", test.modified, "Age", test.age,
							"ETag", digest(text), "Content-Length", fmt.Sprint(len(text)), "Accept-Ranges", "bytes",
							"X-Content-Type-Options", "nosniff", "Cache-Status", "ringmod; hit; detail="+detail)
					}
				})
			}
		}
	}
}

func TestCacheStatusReportsTheObjectSource(t *testing.T) {
	t.Parallel()
	tests := []struct {
		source cacheapi.Source
		stale  bool
		want   string
	}{
		{cacheapi.Disk, false, "ringmod; hit; detail=disk"},
		{cacheapi.Peer, false, "ringmod; hit; detail=peer"},
		{cacheapi.Region, false, "ringmod; hit; detail=region"},
		{cacheapi.Inflight, false, "ringmod; fwd=miss; collapsed; detail=inflight"},
		{cacheapi.Upstream, false, "ringmod; fwd=miss; stored; detail=upstream"},
		{cacheapi.Disk, true, "ringmod; fwd=stale; detail=disk"},
		{cacheapi.Peer, true, "ringmod; fwd=stale; detail=peer"},
		{77, false, "ringmod; fwd=miss; detail=unknown"},
	}
	for _, test := range tests {
		c := newFakeCache(t)
		c.serve(listName, []byte("v1.0.0\n"), cacheapi.Object{Source: test.source, Stale: test.stale})
		r := do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+listName)
		checkHeaders(t, r, "Cache-Status", test.want)
	}
	c := newFakeCache(t)
	c.serve(modName, []byte("module golang.org/x/mod\n"), cacheapi.Object{Source: cacheapi.Upstream, Single: true})
	r := do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+modName)
	checkHeaders(t, r, "Cache-Status", `ringmod; fwd=miss; detail="upstream, one copy"`)
}

// If the 412 kept the object's Cache-Control header, a shared cache would serve it to other clients
// in place of the object for a week.
func TestStatus412ResponseIsNotCacheable(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.serve(modName, []byte("module golang.org/x/mod\n"), cacheapi.Object{ModTime: modTime})
	got := do(newGateway(t, gateway.Config{Cache: c}), "GET", "/"+modName, "If-Match", `"other"`)
	if got.StatusCode != http.StatusPreconditionFailed {
		t.Fatalf("got status %d, want 412", got.StatusCode)
	}
	checkHeaders(t, got, "Cache-Control", "no-store")
}

func TestNewFailsWithoutACache(t *testing.T) {
	t.Parallel()
	if _, err := gateway.New(gateway.Config{}); err == nil {
		t.Error("New without a cache: no error")
	}
}

// captureLog returns a logger and a function that returns its output.
func captureLog(level slog.Level) (*slog.Logger, func() string) {
	var mu sync.Mutex
	var b bytes.Buffer
	w := writerFunc(func(p []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		return b.Write(p)
	})
	return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})), func() string {
		mu.Lock()
		defer mu.Unlock()
		return b.String()
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
