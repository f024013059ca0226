package proxyclient

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

const zipName = "example.com/!lib/@v/v1.0.0.zip"

// network is an http.RoundTripper in memory.
type network struct {
	handler  http.HandlerFunc
	requests []*http.Request
	// cut, if set, replaces the body of the nth response.
	cut func(n int, r *http.Request, body io.Reader) io.Reader
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	n.requests = append(n.requests, r)
	w := httptest.NewRecorder()
	n.handler(w, r)
	resp := w.Result()
	if resp.Request = r; n.cut != nil {
		resp.Body = io.NopCloser(n.cut(len(n.requests), r, resp.Body))
	}
	return resp, nil
}

func get(ctx context.Context, c *Client) (string, error) {
	t, _ := target.Parse(zipName)
	data, err := c.Get(ctx, t, 1000)
	return string(data), err
}

// byHost responds with the status code that the host name starts with.
func byHost(w http.ResponseWriter, r *http.Request) {
	status, _ := strconv.Atoi(r.URL.Host[:3])
	w.WriteHeader(status)
	fmt.Fprint(w, r.URL.String())
}

func TestProxyListFollowsTheGoCommand(t *testing.T) {
	t.Parallel()
	const found = "https://200.test/" + zipName
	for _, tc := range []struct {
		list, private string
		want          string
		err           error
		status        int
		requests      int
	}{
		{list: "200.test", want: found, requests: 1},
		{list: " ,http://200.test/a%2Fb/", want: "http://200.test/a%2Fb/" + zipName, requests: 1},
		{list: "404.test,410.test,200.test", want: found, requests: 3},
		{list: "404.test", err: fs.ErrNotExist, requests: 1},
		{list: "403.test,200.test", status: 403, requests: 1},
		{list: "502.test,200.test", status: 502, requests: maxAttempts},
		{list: "403.test|502.test|200.test", want: found, requests: maxAttempts + 2},
		{list: "404.test,direct,200.test", err: ErrNoProxy, requests: 1},
		{list: "off,200.test", err: ErrNoProxy},
		{list: "http://user:secret@200.test", err: ErrNoProxy},
		{list: "200.test", private: "other.test,*.com", err: ErrNoProxy},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &network{handler: byHost}
			got, err := get(t.Context(), New(Config{GOPROXY: tc.list, GONOPROXY: tc.private, Transport: n}))
			status, _ := errors.AsType[*StatusError](err)
			if tc.status != 0 && (status == nil || status.Code != tc.status) || tc.status == 0 && !errors.Is(err, tc.err) || got != tc.want || len(n.requests) != tc.requests {
				t.Errorf("%+v: got %q, %v after %d requests", tc, got, err, len(n.requests))
			}
		})
	}
}

func TestFileProxyIsRead(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	name := filepath.Join(dir, zipName)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte("zip"), 0o600)); err != nil {
		t.Fatal(err)
	}
	list := sysfile.URL("file://"+t.TempDir()) + "," + sysfile.URL("file://"+dir)
	if got, err := get(t.Context(), New(Config{GOPROXY: list})); got != "zip" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

type stalled struct{ done <-chan struct{} }

func (s stalled) Read([]byte) (int, error) {
	<-s.done
	return 0, context.Canceled
}

func TestInterruptedTransfersYieldOneWholeFile(t *testing.T) {
	t.Parallel()
	first, second := strings.Repeat("0123456789", 10), strings.Repeat("abc", 20)
	send := func(w http.ResponseWriter, r *http.Request, etag, content string) {
		w.Header().Set("ETag", etag)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(content))
	}
	for name, tc := range map[string]struct {
		serve    func(n int, w http.ResponseWriter, r *http.Request)
		cuts     int // responses that end after 10 bytes
		stall    bool
		want     string
		received int
	}{
		"resumes while it makes progress": {serve: func(_ int, w http.ResponseWriter, r *http.Request) { send(w, r, `"1"`, first) }, cuts: 9, want: first, received: 100},
		"resumes after a stall":           {serve: func(_ int, w http.ResponseWriter, r *http.Request) { send(w, r, `"1"`, first) }, cuts: 1, stall: true, want: first, received: 100},
		"restarts without a validator":    {serve: func(_ int, w http.ResponseWriter, r *http.Request) { send(w, r, `W/"1"`, first) }, cuts: 2, want: first, received: 120},
		"restarts when the content changes": {serve: func(n int, w http.ResponseWriter, r *http.Request) {
			send(w, r, `"`+strconv.Itoa(n)+`"`, []string{first, second}[n-1])
		}, cuts: 1, want: second, received: 70},
		"restarts after a wrong range": {serve: func(n int, w http.ResponseWriter, r *http.Request) {
			if n == 2 {
				r.Header.Set("Range", "bytes=20-")
			}
			send(w, r, `"1"`, first)
		}, cuts: 1, want: first, received: 110},
		"restarts when the error follows the last byte": {serve: func(_ int, w http.ResponseWriter, r *http.Request) { send(w, r, `"1"`, first[:10]) }, cuts: 1, want: first[:10], received: 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, received := &network{}, 0
			n.handler = func(w http.ResponseWriter, r *http.Request) { tc.serve(len(n.requests), w, r) }
			n.cut = func(n int, r *http.Request, body io.Reader) io.Reader {
				switch {
				case n > tc.cuts:
					return body
				case tc.stall:
					return io.MultiReader(io.LimitReader(body, 10), stalled{r.Context().Done()})
				}
				return io.MultiReader(io.LimitReader(body, 10), iotest.ErrReader(io.ErrUnexpectedEOF))
			}
			got, err := get(t.Context(), New(Config{GOPROXY: "proxy.test", Transport: n, Received: func(n int) { received += n }}))
			if got != tc.want || err != nil || received != tc.received {
				t.Errorf("%s: got %q, %v from %d bytes", name, got, err, received)
			}
		})
	}
}

func TestCompressedResponsesAreDecodedAndNeverSpliced(t *testing.T) {
	t.Parallel()
	content := strings.Repeat("0123456789", 100)
	for name, tc := range map[string]struct {
		responses []string // the last one repeats
		content   string
		err       error
	}{
		"compressed":                {[]string{"gzip"}, content, nil},
		"compressed and cut":        {[]string{"gzip cut", "plain"}, content, nil},
		"the rest is compressed":    {[]string{"plain cut", "gzip"}, content, nil},
		"too large when it is read": {[]string{"gzip"}, content + "0", errTooLarge},
	} {
		var requests atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			how, body := tc.responses[min(int(requests.Add(1)), len(tc.responses))-1], bytes.NewBufferString(tc.content)
			w.Header().Set("ETag", `"1"`)
			if how == "plain" {
				if r.Header.Get("Range") != "" {
					t.Errorf("%s: a decoded response was resumed", name)
				}
			} else if strings.HasPrefix(how, "gzip") {
				body.Reset()
				z := gzip.NewWriter(body)
				_, _ = io.WriteString(z, tc.content)
				z.Close()
				w.Header().Set("Content-Encoding", "gzip")
			}
			w.Header().Set("Content-Length", strconv.Itoa(body.Len()))
			if strings.HasSuffix(how, "cut") {
				body.Truncate(body.Len() - 4)
			}
			_, _ = body.WriteTo(w)
		}))
		got, err := get(t.Context(), New(Config{GOPROXY: server.URL}))
		if server.Close(); !errors.Is(err, tc.err) || err == nil && got != content {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestRetryAfterIsHonoredUpToALimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start, n := time.Now(), &network{}
		n.handler = func(w http.ResponseWriter, _ *http.Request) {
			if i := len(n.requests); i <= 2 {
				w.Header().Set("Retry-After", []string{"4", "3600"}[i-1])
				w.WriteHeader(http.StatusTooManyRequests)
			}
		}
		if _, err := get(t.Context(), New(Config{GOPROXY: "proxy.test", Transport: n})); err != nil || time.Since(start) != 4*time.Second+maxRetryAfter {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
	})
}

func TestFailingProxyIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &network{handler: byHost}
		c := New(Config{GOPROXY: "503.test|200.test", Transport: n})
		const files = 100
		for range files {
			if _, err := get(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		if got, want := len(n.requests), files+maxFailures*maxAttempts; got != want {
			t.Errorf("got %d requests, want %d", got, want)
		}
	})
}

func TestOversizedFileIsRefusedWithoutRetries(t *testing.T) {
	t.Parallel()
	for _, length := range []string{"", "1001"} {
		n := &network{handler: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", length)
			w.Write(make([]byte, 1001))
		}}
		if _, err := get(t.Context(), New(Config{GOPROXY: "proxy.test", Transport: n})); !errors.Is(err, errTooLarge) || len(n.requests) != 1 {
			t.Errorf("Content-Length %q: got %v after %d requests", length, err, len(n.requests))
		}
	}
}

func FuzzParseList(f *testing.F) {
	f.Add("https://u:p@a.test/x|b.test, file:///c,,direct")
	f.Fuzz(func(t *testing.T, list string) {
		for _, p := range parseList(list) {
			if p.url != nil && (!slices.Contains([]string{"http", "https", "file"}, p.url.Scheme) || p.url.User != nil && p.url.Scheme != "https") {
				t.Errorf("%q yields %v", list, p.url)
			}
		}
	})
}
