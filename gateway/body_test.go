package gateway_test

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
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// start serves h with the gateway's own server limits and returns host:port.
func start(t *testing.T, h http.Handler) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return startOn(t, l, gateway.Server(h, nil))
}

func startOn(t *testing.T, l net.Listener, s *http.Server) string {
	t.Helper()
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close() })
	return l.Addr().String()
}

// rawRequest sends text over a new connection and reads one response.
func rawRequest(t *testing.T, addr, text string) *response {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
	if _, err := io.WriteString(conn, text); err != nil {
		t.Fatal(err)
	}
	method, _, _ := strings.Cut(text, " ")
	r, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: method})
	if err != nil {
		t.Fatalf("%.60q: %v", text, err)
	}
	t.Cleanup(func() { _ = r.Body.Close() })
	t.Cleanup(func() { _ = r.Body.Close() })
	return newResponse(r)
}

// zipCaches returns two caches with the same zip: one serves it as an *os.File, the other as an
// in-memory io.ReadSeeker.
func zipCaches(t *testing.T, content []byte) map[string]*fakeCache {
	t.Helper()
	obj := cacheapi.Object{ModTime: modTime}
	files, seekers := newFakeCache(t), newFakeCache(t)
	files.on(zipName, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		return fileObject(t, content, obj), nil
	})
	seekers.serve(zipName, content, obj)
	return map[string]*fakeCache{"file": files, "seeker": seekers}
}

// The small zip is served from the gateway's memory cache, and the large one from Config.Cache.
func TestZipsSupportHeadRangeAndConditionalRequests(t *testing.T) {
	t.Parallel()
	const size = 300 << 10 // too large for the memory cache
	large := bytes.Repeat([]byte("0123456789"), size/10)
	small := []byte("0123456789")
	tests := []struct {
		name, method string
		header       []string
		status       int
		from, to     int // expected slice of the content; a negative upper bound means its end
		contentRange string
	}{
		{"GET", "GET", nil, 200, 0, -1, ""},
		{"HEAD", "HEAD", nil, 200, 0, 0, ""},
		{"first bytes", "GET", []string{"Range", "bytes=0-3"}, 206, 0, 4, "bytes 0-3/%d"},
		{"middle", "GET", []string{"Range", "bytes=2-5"}, 206, 2, 6, "bytes 2-5/%d"},
		{"past the end", "GET", []string{"Range", "bytes=99999999-"}, 416, 0, 0, "bytes */%d"},
		{"other unit", "GET", []string{"Range", "lines=1-2"}, 200, 0, -1, ""},
		{"HEAD of a range", "HEAD", []string{"Range", "bytes=0-3"}, 200, 0, 0, ""},
		{"empty suffix", "GET", []string{"Range", "bytes=-0"}, 416, 0, 0, "bytes */%d"},
		{"If-Range matches", "GET", []string{"Range", "bytes=0-3", "If-Range", "ETAG"}, 206, 0, 4, "bytes 0-3/%d"},
		{"If-Range differs", "GET", []string{"Range", "bytes=0-3", "If-Range", `"other"`}, 200, 0, -1, ""},
		{"If-Range by date", "GET", []string{"Range", "bytes=0-3", "If-Range", lastModified}, 206, 0, 4, "bytes 0-3/%d"},
		{"If-None-Match matches", "GET", []string{"If-None-Match", "ETAG"}, 304, 0, 0, ""},
		{"If-None-Match in a list", "GET", []string{"If-None-Match", `"a", W/ETAG, "b"`}, 304, 0, 0, ""},
		{"If-None-Match *", "GET", []string{"If-None-Match", "*"}, 304, 0, 0, ""},
		{"If-None-Match differs", "GET", []string{"If-None-Match", `"other"`}, 200, 0, -1, ""},
		{"If-None-Match HEAD", "HEAD", []string{"If-None-Match", "ETAG"}, 304, 0, 0, ""},
		{"If-Modified-Since same", "GET", []string{"If-Modified-Since", lastModified}, 304, 0, 0, ""},
		{"If-Modified-Since before", "GET", []string{"If-Modified-Since", "Wed, 04 Mar 2020 05:06:07 GMT"}, 200, 0, -1, ""},
		{"If-Modified-Since garbage", "GET", []string{"If-Modified-Since", "yesterday"}, 200, 0, -1, ""},
		{"If-Match differs", "GET", []string{"If-Match", `"other"`}, 412, 0, 0, ""},
	}
	for size, content := range map[string][]byte{"small": small, "large": large} {
		for bodyType, c := range zipCaches(t, content) {
			addr := start(t, newGateway(t, gateway.Config{Cache: c}))
			for _, test := range tests {
				t.Run(size+"/"+bodyType+"/"+test.name, func(t *testing.T) {
					t.Parallel()
					request := test.method + " /" + zipName + " HTTP/1.1\r\nHost: x\r\n"
					etag := digest(string(content))
					for i := 0; i < len(test.header); i += 2 {
						request += test.header[i] + ": " + strings.ReplaceAll(test.header[i+1], "ETAG", etag) + "\r\n"
					}
					r := rawRequest(t, addr, request+"\r\n")
					to := test.to
					if to < 0 {
						to = len(content)
					}
					got, err := io.ReadAll(r.Body)
					if err != nil {
						t.Fatal(err)
					}
					if r.StatusCode != test.status || test.status < 400 && !bytes.Equal(got, content[test.from:to]) {
						t.Errorf("got %d and %d bytes, want %d and %d", r.StatusCode, len(got), test.status, to-test.from)
					}
					contentRange := test.contentRange
					if strings.Contains(contentRange, "%d") {
						contentRange = fmt.Sprintf(contentRange, len(content))
					}
					checkHeaders(t, r, "Content-Range", contentRange)
					if test.status < 300 {
						checkHeaders(t, r, "ETag", etag, "Last-Modified", lastModified, "Accept-Ranges", "bytes", "Content-Type", "application/zip",
							"Cache-Control", "public, max-age=604800, immutable")
					}
					if test.method == "HEAD" && test.status == 200 {
						checkHeaders(t, r, "Content-Length", fmt.Sprint(len(content)))
					}
				})
			}
		}
	}
}

func TestZipOfKnownOrUnknownSizeIsServedDuringAFill(t *testing.T) {
	t.Parallel()
	parts := func() [][]byte {
		return [][]byte{[]byte("first "), bytes.Repeat([]byte("x"), 600<<10), []byte(" last")}
	}
	want := string(bytes.Join(parts(), nil))
	for _, size := range []int64{-1, int64(len(want))} {
		for how, b := range map[string]io.ReadCloser{"read": &fill{parts: parts()}, "pushed": &writerToFill{fill{parts: parts()}}} {
			c := newFakeCache(t)
			c.on(zipName, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
				return &cacheapi.Object{Size: size, Source: cacheapi.Upstream, Body: b}, nil
			})
			r := rawRequest(t, start(t, newGateway(t, gateway.Config{Cache: c})), "GET /"+zipName+" HTTP/1.1\r\nHost: x\r\n\r\n")
			if got := body(t, r); got != want {
				t.Errorf("%s of size %d: got %d bytes, want %d", how, size, len(got), len(want))
			}
			if r.ContentLength != size {
				t.Errorf("%s: got Content-Length %d, want %d", how, r.ContentLength, size)
			}
			checkHeaders(t, r, "ETag", "", "Accept-Ranges", "", "Last-Modified", "", "Cache-Status", "ringmod; fwd=miss; stored; detail=upstream")
		}
	}
}

// brokenBodies returns objects whose bodies fail after their first bytes or have the wrong length.
func brokenBodies(t *testing.T) map[string]func() *cacheapi.Object {
	t.Helper()
	first := bytes.Repeat([]byte("x"), 100<<10)
	err := &cacheapi.Error{Reason: cacheapi.Broken, Source: "proxy.example.com", Text: "cut"}
	object := func(size int64, b io.ReadCloser) *cacheapi.Object {
		return &cacheapi.Object{Size: size, Source: cacheapi.Upstream, Body: b}
	}
	return map[string]func() *cacheapi.Object{
		"read fails":            func() *cacheapi.Object { return object(-1, &fill{[][]byte{first}, err}) },
		"read fails, sized":     func() *cacheapi.Object { return object(200<<10, &fill{[][]byte{first}, err}) },
		"read fails at the end": func() *cacheapi.Object { return object(100<<10, &fill{[][]byte{first}, err}) },
		"push fails":            func() *cacheapi.Object { return object(-1, &writerToFill{fill{[][]byte{first}, err}}) },
		"plain error":           func() *cacheapi.Object { return object(-1, &writerToFill{fill{[][]byte{first}, errUnexpected}}) },
		"shorter than its size": func() *cacheapi.Object { return object(200<<10, &fill{[][]byte{first}, nil}) },
		"longer than its size":  func() *cacheapi.Object { return object(50<<10, &fill{[][]byte{first}, nil}) },
		"truncated file":        func() *cacheapi.Object { o := fileObject(t, first, cacheapi.Object{}); o.Size *= 3; return o },
		"panic in the middle":   func() *cacheapi.Object { return object(-1, &panickingFill{fill{[][]byte{first}, nil}}) },
		"one of two bytes":      func() *cacheapi.Object { return object(2, &fill{[][]byte{[]byte("x")}, nil}) },
	}
}

type panickingFill struct{ fill }

func (f *panickingFill) Read(p []byte) (int, error) {
	if len(f.parts) == 0 {
		panic("in the middle of a body")
	}
	return f.fill.Read(p)
}

func TestMidBodyFailureAbortsTheResponseOverHTTP1AndHTTP2(t *testing.T) {
	t.Parallel()
	for _, protocol := range []int{1, 2} {
		for name, object := range brokenBodies(t) {
			t.Run(fmt.Sprintf("HTTP%d/%s", protocol, name), func(t *testing.T) {
				t.Parallel()
				c := newFakeCache(t)
				c.on(zipName, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return object(), nil })
				s := httptest.NewUnstartedServer(nil)
				s.Config = gateway.Server(newGateway(t, gateway.Config{Cache: c}), nil)
				s.EnableHTTP2 = protocol == 2
				s.StartTLS()
				defer s.Close()
				r, err := s.Client().Get(s.URL + "/" + zipName)
				if err != nil {
					// The abort came before net/http flushed the header, which is also correct.
					return
				}
				defer r.Body.Close()
				if r.ProtoMajor != protocol {
					t.Fatalf("got HTTP/%d", r.ProtoMajor)
				}
				got, err := io.ReadAll(r.Body)
				if err == nil {
					t.Errorf("a response of %d bytes ended cleanly", len(got))
				}
				if protocol == 1 && !errors.Is(err, io.ErrUnexpectedEOF) {
					t.Errorf("got %v, want an unexpected EOF", err)
				}
			})
		}
	}
}

// countingConn counts the bytes sent through ReadFrom, which is how net/http reaches sendfile.
type countingConn struct {
	*net.TCPConn

	readFrom *atomic.Int64
}

func (c countingConn) ReadFrom(src io.Reader) (int64, error) {
	lr, ok := src.(*io.LimitedReader)
	if ok {
		src = lr.R
	}
	if _, isFile := src.(interface{ Fd() uintptr }); !isFile {
		return 0, fmt.Errorf("sendfile cannot see the file in a %T", src)
	}
	n, err := c.TCPConn.ReadFrom(lr)
	c.readFrom.Add(n)
	return n, err
}

type countingListener struct {
	net.Listener

	readFrom atomic.Int64
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return countingConn{c.(*net.TCPConn), &l.readFrom}, nil
}

// spoolBody imitates a spool: it can be read only through WriteTo, which copies from a file.
type spoolBody struct {
	*os.File

	size int64
	err  error
}

func (s *spoolBody) Read([]byte) (int, error) { panic("Read was called instead of WriteTo") }

func (s *spoolBody) WriteTo(w io.Writer) (n int64, err error) {
	for n < s.size {
		m, err := io.Copy(w, io.LimitReader(s.File, min(1<<20, s.size-n)))
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, s.err
}

func TestSpoolOfKnownSizeIsSentWithSendfile(t *testing.T) {
	t.Parallel()
	content := bytes.Repeat([]byte("0123456789abcdef"), 3<<20/16)
	for _, sized := range []bool{true, false} {
		for _, broken := range []error{nil, errUnexpected} {
			c := newFakeCache(t)
			c.on(zipName, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
				o := fileObject(t, content, cacheapi.Object{Source: cacheapi.Upstream})
				f, _ := o.Body.(*os.File)
				o.Body = &spoolBody{f, o.Size, broken}
				if !sized {
					o.Size = -1
				}
				return o, nil
			})
			tcp, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			l := &countingListener{Listener: tcp}
			addr := startOn(t, l, gateway.Server(newGateway(t, gateway.Config{Cache: c}), nil))
			r := rawRequest(t, addr, "GET /"+zipName+" HTTP/1.1\r\nHost: x\r\n\r\n")
			got, err := io.ReadAll(r.Body)
			if broken == nil && (err != nil || !bytes.Equal(got, content)) || broken != nil && err == nil {
				t.Errorf("sized %v, broken by %v: got %d of %d bytes and %v", sized, broken, len(got), len(content), err)
			}
			// A response of unknown size uses chunked encoding, which rules out sendfile.
			if sent := l.readFrom.Load(); sized && sent < int64(len(content))-64<<10 {
				t.Errorf("got %d bytes by ReadFrom, want nearly all of %d", sent, len(content))
			}
		}
	}
}

func TestIncompleteRequestBodyDoesNotKeepTheConnectionOpen(t *testing.T) {
	t.Parallel()
	addr := start(t, newGateway(t, gateway.Config{}))
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
	_, _ = io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\nx")
	b, err := io.ReadAll(conn)
	if err != nil || !strings.HasPrefix(string(b), "HTTP/1.1 200") {
		t.Errorf("got %q, %v, want a response and then EOF", b, err)
	}
}

func TestResponseSetsAWriteDeadlineOfOneMinute(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.serve(modName, []byte("module golang.org/x/mod\n"), cacheapi.Object{})
	w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
	newGateway(t, gateway.Config{Cache: c}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/"+modName, nil))
	if len(w.set) == 0 || time.Until(w.set[0]) > time.Minute || time.Until(w.set[0]) < 50*time.Second {
		t.Errorf("got deadlines %v, want one a minute ahead", w.set)
	}
}

type deadlineRecorder struct {
	*httptest.ResponseRecorder

	set []time.Time
}

func (d *deadlineRecorder) SetWriteDeadline(at time.Time) error {
	d.set = append(d.set, at)
	return nil
}
