package publish_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	publisher = "publisher-Zk3uVq8w"
	reader    = "reader-Zk3uVq8w-x"
	lib       = "example.com/!lib/@v/v1.0.0.zip"
)

func tokens(t *testing.T) *access.List {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("ci "+publisher+" * publish=example.com\nreader "+reader+" *\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	list, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// request returns a PUT of a zip by a token.
func request(t *testing.T, token, name string, body io.Reader) *http.Request {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPut, publish.Prefix+name, body)
	if token != "" {
		r.SetBasicAuth("any", token)
	}
	return r
}

// want has h answer r, and wants that status and text.
func want(t *testing.T, h http.Handler, r *http.Request, status int, text string) http.Header {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		t.Errorf("%s %s: got %d %q, want %d and %q", r.Method, r.URL.Path, w.Code, w.Body, status, text)
	}
	return w.Header()
}

// purged is the one version that an operator has removed.
type purged module.Version

func (p purged) CheckVersion(m module.Version) error {
	if m == module.Version(p) {
		return &cacheapi.Error{Reason: cacheapi.Purged, Text: "a secret"}
	}
	return nil
}

// untouched is a body that must not be read.
type untouched struct{ t *testing.T }

func (u untouched) Read([]byte) (int, error) {
	u.t.Error("the body was asked for: a client that waits for '100 Continue' would send all of it")
	return 0, io.EOF
}

func TestWhatCannotBePublishedIsRefusedBeforeItsZipComes(t *testing.T) {
	t.Parallel()
	h := publish.New(publish.Config{Access: tokens(t), Purges: purged{Path: "example.com/Lib", Version: "v1.9.0"}, Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
		t.Error("a node was asked")
		return nil, errors.New("none")
	}})
	for _, tt := range []struct {
		token, name string
		status      int
		text        string
	}{
		{"", lib, 401, "publishing requires a token"},
		{"unknown-Zk3uVq8w-x", lib, 401, "unknown token"},
		{reader, lib, 403, "publish=example.com/Lib"},
		{publisher, "example.org/lib/@v/v1.0.0.zip", 403, "token ci may not publish example.org/lib"},
		{publisher, "example.com/!lib/@v/v1.9.0.zip", 410, "a secret"},
		{publisher, "example.com/!lib/@v/v1.0.0.mod", 400, "MODULE/@v/VERSION.zip"},
		{publisher, "example.com/!lib/@v/v1.zip", 400, "did you mean example.com/Lib@v1.0.0?"},
		{publisher, "example.com/!lib/@v/1.0.0.zip", 400, "did you mean example.com/Lib@v1.0.0?"},
		{publisher, "example.com/!lib/@v/v2.0.0.zip", 400, "did you mean example.com/Lib/v2@v2.0.0"},
		{publisher, "example.com/Lib/@v/v1.0.0.zip", 400, "!x for X"},
		{publisher, "example.com/../lib/@v/v1.0.0.zip", 400, "invalid path element"},
		{publisher, "", 400, "MODULE/@v/VERSION.zip"},
	} {
		r := request(t, tt.token, tt.name, untouched{t})
		r.Header.Set("Expect", "100-continue")
		header := want(t, h, r, tt.status, tt.text)
		if asks := header.Get("Www-Authenticate") != ""; asks != (tt.status == http.StatusUnauthorized) {
			t.Errorf("%s: %d asks for a login: %v", tt.name, tt.status, asks)
		}
	}
	large := request(t, publisher, lib, untouched{t})
	large.ContentLength = 500<<20 + 1
	large.ProtoMajor = 2
	if header := want(t, h, large, 413, "500 MiB"); header.Get("Connection") != "" {
		t.Error("over HTTP/2 the end of the connection comes before the answer")
	}
	form := request(t, publisher, lib, untouched{t})
	form.Method = http.MethodPost // as 'curl --form' sends it
	form.Header.Set("Expect", "100-continue")
	form.Header.Set("Content-Type", "multipart/form-data; boundary=x")
	want(t, h, form, 415, "--upload-file")
	get := request(t, publisher, lib, untouched{t})
	get.Method = http.MethodGet
	get.Header.Set("Expect", "100-continue")
	if header := want(t, h, get, 405, "PUT"); header.Get("Allow") != http.MethodPut {
		t.Errorf("Allow is %q", header.Get("Allow"))
	}
	want(t, publish.New(publish.Config{}), request(t, publisher, lib, strings.NewReader("PK")), 403, "--auth-file")
}

func TestAnswerTellsWhatBecameOfTheVersion(t *testing.T) {
	t.Parallel()
	says := func(outcome ringmodv1.PublishOutcome) *ringmodv1.PublishResponse {
		return &ringmodv1.PublishResponse{Outcome: outcome, H1: "h1:abc="}
	}
	for _, tt := range []struct {
		resp   *ringmodv1.PublishResponse
		err    error
		status int
		text   string
	}{
		{says(ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED), nil, 201, "example.com/Lib@v1.0.0 is published: h1:abc="},
		{says(ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD), nil, 200, "with the same content: h1:abc="},
		{says(ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT), nil, 409, "h1:abc=; publish a new version"},
		{nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: "no go.mod"}, 422, "example.com/Lib@v1.0.0: no go.mod"},
		{nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: "no archive"}, 403, "no archive"},
		{nil, &cacheapi.Error{Reason: cacheapi.Purged, Text: "a secret"}, 410, "a secret"},
		{nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: "503 Slow Down", RetryAfter: 7 * time.Second}, 503, "503 Slow Down; try again in 7 s"},
		{nil, &cacheapi.Error{Reason: cacheapi.Internal, Text: "it failed"}, 503, "it failed; try again in 5 s"},
		{nil, errors.New("connection refused"), 503, "no node could publish it; try again in 5 s"},
	} {
		content := strings.Repeat("zip ", 1<<18)
		h := publish.New(publish.Config{Access: tokens(t), Send: func(_ context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
			got, err := io.ReadAll(io.NewSectionReader(zip, 0, size))
			if err != nil || string(got) != content || m.String() != "example.com/Lib@v1.0.0" {
				t.Errorf("%s was sent with %d bytes, %v, want %d", m, len(got), err, len(content))
			}
			return tt.resp, tt.err
		}})
		header := want(t, h, request(t, publisher, lib, strings.NewReader(content)), tt.status, tt.text)
		if again := header.Get("Retry-After") != ""; again != (tt.status == http.StatusServiceUnavailable) {
			t.Errorf("%d says when to try again: %v", tt.status, again)
		}
	}
}

// TestRefusalReachesWhoSendsAllFirst has a client that looks for the answer when its zip has been sent, as nginx does.
func TestRefusalReachesWhoSendsAllFirst(t *testing.T) {
	t.Parallel()
	list := tokens(t)
	synctest.Test(t, func(t *testing.T) {
		listener := memconn.Listen(64 << 10)
		server := &http.Server{Handler: publish.New(publish.Config{Access: list})}
		go server.Serve(listener) //nolint:errcheck // until it is closed
		defer server.Close()
		conn, err := listener.DialContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		const size = 8 << 20
		if _, err := fmt.Fprintf(conn, "PUT %s%s HTTP/1.1\r\nHost: gateway\r\nContent-Length: %d\r\n\r\n%s", publish.Prefix, lib, size, strings.Repeat("z", size)); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("got %d, want 401", resp.StatusCode)
		}
	})
}

func TestZipThatDoesNotComeWholeIsNotPublished(t *testing.T) {
	t.Parallel()
	h := publish.New(publish.Config{Access: tokens(t), Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
		t.Error("a node was asked")
		return nil, errors.New("none")
	}})
	body := io.MultiReader(strings.NewReader("PK"), iotest.ErrReader(io.ErrUnexpectedEOF))
	want(t, h, request(t, publisher, lib, body), 400, "incomplete")
}

// TestClientThatStopsSendingIsLeft has one client send a byte now and then, and another one stop.
func TestClientThatStopsSendingIsLeft(t *testing.T) {
	t.Parallel()
	list := tokens(t)
	synctest.Test(t, func(t *testing.T) {
		h := publish.New(publish.Config{Access: list, Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
			return &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED}, nil
		}})
		listener := memconn.Listen(64 << 10)
		server := &http.Server{Handler: h}
		go server.Serve(listener) //nolint:errcheck // until it is closed
		defer server.Close()
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) }}}
		for _, tt := range []struct {
			pauses []time.Duration
			status int
		}{{[]time.Duration{50 * time.Second, 50 * time.Second, 50 * time.Second}, 201}, {[]time.Duration{2 * time.Minute}, 400}} {
			body, to := io.Pipe()
			var sending sync.WaitGroup
			sending.Go(func() {
				for _, pause := range tt.pauses {
					time.Sleep(pause)
					_, _ = to.Write([]byte("."))
				}
				to.Close()
			})
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://gateway"+publish.Prefix+lib, body)
			if err != nil {
				t.Fatal(err)
			}
			r.SetBasicAuth("any", publisher)
			began := time.Now()
			resp, err := client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			sending.Wait()
			if resp.StatusCode != tt.status {
				t.Errorf("pauses of %v: got %d after %v, want %d", tt.pauses, resp.StatusCode, time.Since(began), tt.status)
			}
		}
	})
}

func TestClientBeyondThoseThatThereIsRoomForComesAgain(t *testing.T) {
	t.Parallel()
	const room = 32
	synctest.Test(t, func(t *testing.T) {
		free := make(chan struct{})
		h := publish.New(publish.Config{Access: tokens(t), Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
			<-free
			return &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED}, nil
		}})
		var publishing sync.WaitGroup
		for range room {
			publishing.Go(func() { want(t, h, request(t, publisher, lib, bytes.NewReader(nil)), 201, "") })
		}
		synctest.Wait()
		want(t, h, request(t, publisher, lib, untouched{t}), 503, "too many")
		close(free)
		publishing.Wait()
		want(t, h, request(t, publisher, lib, bytes.NewReader(nil)), 201, "")
	})
}

func TestModuleThatIsPrivateOnlyOnTheClientReachesNoNode(t *testing.T) {
	t.Parallel()
	for header, wantSent := range map[string]bool{"": true, "true": false} {
		sent := false
		h := publish.New(publish.Config{
			Access:       tokens(t),
			CheckPrivate: func(context.Context, string) error { return privacy.ErrOnlyOnClient },
			Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
				sent = true
				return nil, errors.New("no node")
			},
		})
		r := request(t, publisher, lib, strings.NewReader("PK"))
		r.Header.Set(privacy.Header, header)
		h.ServeHTTP(httptest.NewRecorder(), r)
		if sent != wantSent {
			t.Errorf("%s: %q: sent = %v, want %v", privacy.Header, header, sent, wantSent)
		}
	}
}

func TestUnwritableTemporaryDirectoryIsNamedInTheResponse(t *testing.T) {
	h := publish.New(publish.Config{Access: tokens(t), Purges: purged{}})
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv("TMPDIR", missing)
	t.Setenv("TMP", missing) // for Windows
	want(t, h, request(t, publisher, lib, strings.NewReader("zip")), http.StatusServiceUnavailable, "TMPDIR")
}
