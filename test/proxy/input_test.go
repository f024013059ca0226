package proxy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// secret is the content of the decoy files that a path traversal would expose; see guardedServer.
const secret = "not for any reader"

// malformed lists raw request targets that name no module, version or checksum database file.
var malformed = []string{
	// Path traversal, in various encodings.
	"/../secret.zip", "/../../../../../../etc/passwd", "/example.com/m/@v/../../../../secret.zip", "/example.com/../../secret/@v/list",
	"/%2e%2e/%2e%2e/secret.zip", "/%2E%2E/secret/@v/list", "/.%2e/secret/@v/list", "/example.com/%2e%2e/%2e%2e/secret/@v/list",
	"/..%2fsecret/@v/list", "/%2e%2e%2fsecret/@v/list", "/example.com/m/@v/..%2f..%2f..%2f..%2fsecret.zip", "/example.com/m/@v/...info", "/example.com/m/@v/..%2fsecret.info",
	"/..%5csecret/@v/list", "/example.com/m/@v/..%5c..%5csecret.zip", `/..\secret/@v/list`, "/%252e%252e/secret/@v/list", "/..%252fsecret/@v/list",
	"/%c0%ae%c0%ae/secret/@v/list", "/..%c0%afsecret/@v/list", "/%e0%80%ae%e0%80%ae/secret/@v/list", "/..%e0%80%afsecret/@v/list", "/%f0%80%80%af/@v/list",
	"/\xc0\xae\xc0\xae/secret/@v/list", "/example.com/\xff/@v/list", "/example.com/%ff/@v/list", "/cached-only/../../secret/@v/list", "/cached-only/cached-only/example.com/m/@v/list",
	// Encoded or redundant separators, backslashes and "." elements.
	"/example.com%2fm/@v/list", "/example.com%2Fm/@v/v1.0.0.zip", "/example.com/m/@v%2fv1.0.0.zip", "/example.com%5cm/@v/list", `/example.com\m/@v/list`, "/example.com/m/@v/a%2fb.info",
	"/example.com//m/@v/list", "/example.com/m//@v/list", "/example.com/m/@v//list", "/.", "/./example.com/m/@v/list",
	"/example.com/./m/@v/list", "/example.com/%2e/m/@v/list", "/example.com/m/./@v/list",
	// Invalid characters and malformed percent-encoding.
	"/example.com/m/@v/v1.0.0.zip%00", "/example.com/%00m/@v/list", "/example.com/m/@v/v1.0.0%00.zip", "/example.com/m%20x/@v/list", "/example.com/m%0d%0aX-Evil:%201/@v/list", "/example.com/m%1b[2J/@v/list",
	"/example.com/m;x/@v/list", "/example.com/m:x/@v/list", "/example.com/m%3fx/@v/list", "/example.com/m*/@v/list", "/example.com/%", "/%zz/@v/list", "/example.com/m/@v/%e2%80%ae.info%00",
	// Invalid case encoding.
	"/example.com/M/@v/list", "/example.com/!A/@v/list", "/example.com/!!a/@v/list", "/example.com/m!/@v/list", "/example.com/!/@v/list", "/example.com/!1/@v/list", "/example.com/%21A/@v/list", "/example.com/%21%21/@v/list",
	"/Example.com/m/@v/list", "/example.com/m/@v/V1.0.0.zip", "/example.com/m/@v/v1.0.0-RC1.zip", "/example.com/m/@v/v1.0.0-!!rc.zip", "/example.com/m/@V/list", "/example.com/m/@v/LIST",
	// Invalid module paths.
	"/nodot/m/@v/list", "/-example.com/m/@v/list", "/example.com/m./@v/list", "/example.com/con/@v/list", "/example.com/aux.txt/@v/list", "/example.com/m~1/@v/list", "/example.com/.git/@v/list",
	"/gopkg.in/m/@v/list", "/example.com/m/v1/@v/list", "/example.com/m/v0/@v/list", "/example.com/m/v02/@v/list", "/@v/list", "/@latest", "/list", "/example.com/m", "/example.com/m/@v", "/example.com/m/@v/",
	"/example.com/m?/@v/list", "/example.com/m/@v/list/@latest", "/example.com/@v/m/@v/list", "/" + strings.Repeat("a", 300) + ".com/m/@v/list", "/a.com/" + strings.Repeat("m/", 2000) + "@v/list",
	// Invalid versions.
	"/example.com/m/@v/v1.zip", "/example.com/m/@v/v1.0.zip", "/example.com/m/@v/v1.0.0.0.zip", "/example.com/m/@v/1.0.0.zip", "/example.com/m/@v/v1.0.0+meta.zip", "/example.com/m/@v/v01.0.0.zip", "/example.com/m/@v/v1.0.0-.zip",
	"/example.com/m/@v/v2.0.0.zip", "/example.com/m/v2/@v/v1.0.0.zip", "/example.com/m/@v/.zip", "/example.com/m/@v/master.zip", "/example.com/m/@v/master.mod",
	"/example.com/m/@v/v1.0.0.exe", "/example.com/m/@v/v1.0.0", "/example.com/m/@v/v1.0.0.ziphash", "/example.com/m/@v/.info", "/example.com/m/@v/" + strings.Repeat("9", 300) + ".info",
	// Invalid checksum database paths.
	"/sumdb/" + systest.SumdbName + "/lookup/../../x@v1.0.0", "/sumdb/" + systest.SumdbName + "/lookup/example.com/m@../v1.0.0", "/sumdb/" + systest.SumdbName + "/lookup/example.com/m", "/sumdb/" + systest.SumdbName + "/lookup/example.com/M@v1.0.0", "/sumdb/" + systest.SumdbName + "/lookup/example.com/m@v1",
	"/sumdb/" + systest.SumdbName + "/tile/8/0/../../0", "/sumdb/" + systest.SumdbName + "/tile/8/0/000.p/257", "/sumdb/" + systest.SumdbName + "/tile/8/0/000.p/0", "/sumdb/" + systest.SumdbName + "/tile/9/0/000", "/sumdb/" + systest.SumdbName + "/tile/8/64/000", "/sumdb/" + systest.SumdbName + "/tile/8/-1/000",
	"/sumdb/" + systest.SumdbName + "/tile/8/0/0", "/sumdb/" + systest.SumdbName + "/tile/8/0/x000/000", "/sumdb/../@v/list", "/sumdb//supported", "/sumdb/supported", "/sumdb/" + systest.SumdbName, "/sumdb/" + systest.SumdbName + "/etc/passwd", "/sumdb/..%2f..%2fsecret/supported",
}

// guardedServer is a process whose directories have secret files next to them, to detect path
// traversal.
type guardedServer struct {
	*harness.Process

	fake   *upstreamtest.Server
	parent string
	before map[string]string
}

func newGuardedServer(t *testing.T) *guardedServer {
	t.Helper()
	s := &guardedServer{fake: upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"}), parent: t.TempDir()}
	for _, name := range []string{"secret", "secret.zip", "secret.info", "secret.mod", "list"} {
		if err := os.WriteFile(filepath.Join(s.parent, name), []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	upstreamDir := filepath.Join(s.parent, "folder")
	if err := os.Mkdir(upstreamDir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.before = s.snapshotOutside(t)
	s.Process = systest.ServeVerifying(t, s.fake, filepath.Join(s.parent, "data"), "--upstream", "file://"+upstreamDir+","+s.fake.URL)
	return s
}

// snapshotOutside returns the modification time, mode and content of each file outside the data
// directory, by path.
func (s *guardedServer) snapshotOutside(t *testing.T) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, path := range systest.FilesBelow(t, s.parent) {
		if !strings.HasPrefix(path, filepath.Join(s.parent, "data")+"/") {
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			data, err := os.ReadFile(path)
			files[path] = fmt.Sprint(info.ModTime(), info.Mode(), string(data), err)
		}
	}
	return files
}

// wantIntact checks that the process made no upstream request, changed nothing outside its data
// directory, stored nothing, and still serves a valid request.
func (s *guardedServer) wantIntact(t *testing.T) {
	t.Helper()
	if got := s.fake.Requests(); len(got) > 0 {
		t.Errorf("unexpected upstream requests: %q", got)
	}
	if after := s.snapshotOutside(t); !maps.Equal(s.before, after) {
		t.Errorf("files outside the data directory changed: got %q, want %q", slices.Collect(maps.Keys(after)), slices.Collect(maps.Keys(s.before)))
	}
	if got := systest.FilesBelow(t, filepath.Join(s.parent, "data", "objects")); len(got) > 0 {
		t.Errorf("stored: %q", got)
	}
	got, err := systest.Fetch(t, s.URL()+"/"+versionBase+".mod")
	if err != nil || got.Status != http.StatusOK || got.Body != "module example.com/m\n" {
		t.Errorf("a regular request afterwards: %d %q, %v", got.Status, got.Body, err)
	}
}

// dial connects to the process's HTTP port.
func (s *guardedServer) dial(t *testing.T) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", s.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(2 * systest.Timeout)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// sendRaw sends request verbatim and reads one response. The status is 0 if there is no response.
func (s *guardedServer) sendRaw(t *testing.T, request string) systest.Response {
	t.Helper()
	conn := s.dial(t)
	sent := make(chan struct{})
	go func() { // the response may arrive before the whole request is sent
		defer close(sent)
		_, _ = io.WriteString(conn, request)
	}()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		conn.Close()
		<-sent
		return systest.Response{}
	}
	body, _ := io.ReadAll(resp.Body)
	resp.Body.Close()
	conn.Close()
	<-sent
	return systest.Response{Status: resp.StatusCode, Header: resp.Header, Body: string(body)}
}

func TestMalformedTargetsAreRejectedWithoutSideEffects(t *testing.T) {
	t.Parallel()
	s := newGuardedServer(t)
	for _, target := range malformed {
		for _, method := range []string{"GET", "HEAD"} {
			got := s.sendRaw(t, method+" "+target+" HTTP/1.1\r\nHost: ringmod.test\r\nConnection: close\r\n\r\n")
			if got.Status != http.StatusNotFound && got.Status != http.StatusBadRequest && got.Status != http.StatusRequestURITooLong {
				t.Errorf("%s %.200q: %d %.200q, want 404 or 400", method, target, got.Status, got.Body)
			}
			if strings.Contains(got.Body, secret) || strings.Contains(got.Body, "root:") || strings.ContainsAny(got.Body, "\x1b\x00") || got.Header.Get("X-Evil") != "" {
				t.Errorf("%s %.200q: unsafe response %q, %v", method, target, got.Body, got.Header)
			}
			if len(got.Body) > 648 || !strings.HasPrefix(got.Header.Get("Content-Type"), "text/plain") {
				t.Errorf("%s %.200q: %d bytes of %q, want a short text", method, target, len(got.Body), got.Header.Get("Content-Type"))
			}
		}
	}
	s.wantIntact(t)
}

func TestInvalidHTTPRequestsAreRejected(t *testing.T) {
	t.Parallel()
	s := newGuardedServer(t)
	const valid, host = "/" + versionBase + ".mod", "Host: ringmod.test\r\nConnection: close\r\n"
	get := func(target, header string) string { return "GET " + target + " HTTP/1.1\r\n" + host + header + "\r\n" }
	with := func(method, header string) string {
		return method + " " + valid + " HTTP/1.1\r\n" + host + header + "\r\n"
	}
	for _, test := range []struct {
		name, request string
		status        []int // acceptable statuses; 0 means closed without a response
	}{
		{"URL of 8 KiB and more", get("/example.com/"+strings.Repeat("m", 8<<10)+"/@v/list", ""), []int{414, 431}},
		{"query of 8 KiB and more", get(valid+"?"+strings.Repeat("q", 9<<10), ""), []int{414, 431}},
		{"URL of 1 MiB", get("/example.com/"+strings.Repeat("m", 1<<20)+"/@v/list", ""), []int{414, 431, 0}},
		{"POST", with("POST", "Content-Length: 0\r\n"), []int{405}},
		{"POST with a missing body", with("POST", "Content-Length: 1000000000\r\n"), []int{405}},
		{"POST with a missing chunk", with("POST", "Transfer-Encoding: chunked\r\n"), []int{405}},
		{"PUT", with("PUT", "Content-Length: 0\r\n"), []int{405}},
		{"DELETE", with("DELETE", ""), []int{405}},
		{"OPTIONS", "OPTIONS * HTTP/1.1\r\n" + host + "\r\n", []int{405}},
		{"CONNECT", "CONNECT evil.test:443 HTTP/1.1\r\n" + host + "\r\n", []int{405}},
		{"unknown method", with("BREW", ""), []int{405}},
		{"TRACE", with("TRACE", "Cookie: a=b\r\n"), []int{405}},
		{"huge header", get(valid, "X-Huge: "+strings.Repeat("h", 64<<10)+"\r\n"), []int{431}},
		{"many headers", get(valid, strings.Repeat("X-Many: h\r\n", 10_000)), []int{431}},
		{"header with a line break", get(valid, "X-Bad: a\rb\r\n"), []int{400}},
		{"no host", "GET " + valid + " HTTP/1.1\r\n\r\n", []int{400}},
		{"two lengths", with("GET", "Content-Length: 1\r\nContent-Length: 2\r\n"), []int{400}},
		{"length and chunks", with("POST", "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n") + "0\r\n\r\n", []int{400, 405}},
		{"relative target", "GET example.com/m/@v/list HTTP/1.1\r\n" + host + "\r\n", []int{400}},
		{"HTTP/9.9", "GET " + valid + " HTTP/9.9\r\n" + host + "\r\n", []int{400, 505}},
		{"HTTP/2 preface", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", []int{400, 405, 505, 0}},
		{"TLS on the plain port", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + strings.Repeat("\x00", 512), []int{400, 0}},
		{"another protocol", "EHLO mail.test\r\n\r\n", []int{400}},
		{"zeros", strings.Repeat("\x00", 100<<10) + "\n\n", []int{400, 431, 0}},
		{"noise", strings.Repeat("\xde\xad\xbe\xef\r\n", 1000), []int{400, 0}},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := s.sendRaw(t, test.request)
			if !slices.Contains(test.status, got.Status) {
				t.Errorf("got %d %.200q, want %d", got.Status, got.Body, test.status)
			}
			if got.Status == http.StatusMethodNotAllowed && got.Header.Get("Allow") != "GET, HEAD" {
				t.Errorf("Allow %q, want GET, HEAD", got.Header.Get("Allow"))
			}
		})
	}
	s.wantIntact(t)
}

func TestSlowClientsAreDisconnectedAndDoNotBlockOthers(t *testing.T) {
	t.Parallel()
	s := newGuardedServer(t)
	var group sync.WaitGroup
	for i := range 90 {
		start := []string{"", "GET /" + versionBase + ".mod HT", "GET /" + versionBase + ".mod HTTP/1.1\r\nHost: ringmod.test\r\nX-Slow: "}[i%3]
		conn := s.dial(t)
		if _, err := io.WriteString(conn, start); err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		if i%3 == 2 { // keep sending one byte at a time
			group.Go(func() {
				for tick := time.Tick(500 * time.Millisecond); ; {
					select {
					case <-ended:
						return
					case <-tick:
						_, _ = io.WriteString(conn, "s")
					}
				}
			})
		}
		group.Go(func() {
			defer close(ended)
			began := time.Now()
			_, err := io.Copy(io.Discard, conn) // returns when the server closes the connection
			if errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) > systest.Timeout {
				t.Errorf("a connection that began with %q was still open after %v", start, time.Since(began))
			}
		})
	}
	s.wantIntact(t)
	group.Wait()
	if got := s.sendRaw(t, "GET /healthz HTTP/1.1\r\nHost: ringmod.test\r\nConnection: close\r\n\r\n"); got.Status != http.StatusOK {
		t.Errorf("afterwards: %d %q", got.Status, got.Body)
	}
}
